"use strict";
// Polls `status` every few seconds and renders it. User-chosen names are only ever inserted as text, never as HTML.

const EVERY_MS = 3000;
const TIMEOUT_MS = 20000;
const FIRST_ROLES = 24; // how many roles are listed before "Show all" is clicked
const FIRST_WAITERS = 5;

const $ = (id) => document.getElementById(id);
let state = null; // the latest response
let answeredAt = null;
let isUnreachable = false; // the latest request has failed
let showsAll = false;
let timer = 0;
const shown = {}; // what each part of the page shows now

function make(tag, className, ...children) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...children);
  return element;
}

// Isolates a name, so that right-to-left text does not reorder its surroundings.
const named = (text) => make("bdi", "", text);

// Prevents a line break between a number and its unit.
const unbroken = (text) => text.replace(/(\d) (?=(s|min|h)\b)/g, "$1\u00a0");

function listed(names) {
  const few = names.length > 4 ? [...names.slice(0, 3), `${names.length - 3} others`] : names;
  return few.length < 2 ? few.join("") : `${few.slice(0, -1).join(", ")} and ${few.at(-1)}`;
}

function dayOf(date) {
  const days = Math.round((new Date().setHours(0, 0, 0, 0) - new Date(date).setHours(0, 0, 0, 0)) / 86400000);
  if (days === 0) return "";
  if (days === 1) return "yesterday";
  if (days > 1 && days < 7) return date.toLocaleDateString("en-GB", { weekday: "short" });
  const year = date.getFullYear() === new Date().getFullYear() ? undefined : "numeric";
  return date.toLocaleDateString("en-GB", { day: "numeric", month: "short", year });
}

function when(date) {
  const time = date.toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });
  return `${dayOf(date)} ${time}`.trim();
}

function time(iso) {
  if (!iso) return "";
  const element = make("time", "", when(new Date(iso)));
  element.dateTime = iso;
  element.title = new Date(iso).toLocaleString("en-GB");
  return element;
}

function duration(start, end) {
  const seconds = Math.max(0, (new Date(end) - new Date(start)) / 1000);
  if (seconds < 120) return `${seconds} s`;
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;
}

// shard-2 comes before shard-10.
const byName = new Intl.Collator("en", { numeric: true }).compare;

const isGone = (row) => row.holder !== null && !["alive", "leaving"].includes(row.holder_status);
const isIdle = (row) => Boolean(row.idle);
const needsHelp = (row) => isGone(row) || isIdle(row);

// Returns the summary at the top of the page: a headline, a detail, and advice.
function verdict() {
  const node = state?.node ?? "This node";
  if (isUnreachable) {
    if (!state) return ["The agent does not answer.", "This page tries again by itself.", ""];
    return [`${node} does not answer.`, `Its agent last answered at ${when(answeredAt)}. The page shows the state at that time.`, ""];
  }
  const { outcome, error, hint, confirmed, electorate } = state;
  const asOf = confirmed
    ? `It last reached a quorum at ${when(new Date(confirmed))}. The roles below are as they were then.`
    : `The roles below are as ${node} itself remembers them, which may be out of date.`;
  if (outcome === "no_quorum") return [`${node} cannot reach a quorum.`, asOf, electorate?.hint || sentence(hint)];
  if (outcome === "error") {
    const old = confirmed ? `The page shows the state at ${when(new Date(confirmed))}.` : "";
    const isShort = error.length < 45;
    return isShort ? [sentence(error), old, sentence(hint)] : [`${node} cannot read the state of the cluster.`, `${sentence(error)} ${old}`, sentence(hint)];
  }
  const enrolled = electorate.voters.filter((voter) => voter.enrolled);
  const silent = enrolled.filter((voter) => !voter.answers).map((voter) => voter.node);
  const spare = electorate.may_fail;
  const may = spare ? `${spare}${silent.length ? " more" : ""} may fail` : "None of the others may fail";
  const rest = spare ? `${may}, and roles can still change hands.` : `${may}: without a quorum, no role changes hands.`;
  const heldBy = (rows, holder) =>
    rows.length ? `${listed(rows.map((row) => row.role))} ${rows.length === 1 ? "is" : "are"} held by ${holder}.` : "";
  const idle = state.roles.filter((row) => isIdle(row) && !isGone(row));
  const held = `${heldBy(state.roles.filter(isGone), "a node that is gone")} ${heldBy(idle, "a node where no run works")}`.trim();
  const advice = idle.length ? "Start `polity run` on the holder, or free the role with `polity recall`." : electorate.hint;
  if (silent.length) {
    const headline = `${listed(silent)} ${silent.length === 1 ? "does" : "do"} not answer.`;
    return [headline, `${rest} ${held}`, electorate.hint];
  }
  if (held) return [held, rest.replace("None of the others", "No voter"), advice];
  return [
    enrolled.length === 1 ? "The only voter answers." : `All ${enrolled.length} voters answer.`,
    rest.replace("None of the others", "None"),
    electorate.hint,
  ];
}

function sentence(text) {
  return text && `${text[0].toUpperCase()}${text.slice(1)}${/[.?!]$/.test(text) ? "" : "."}`;
}

// Renders the parts of a text that are in `backticks` as code.
function withCommands(text) {
  return text.split("`").map((part, index) => (index % 2 ? make("code", "", part) : part));
}

function voterItem(voter) {
  const states = [];
  if (voter.set_back) states.push("rolled back");
  else if (!voter.answers) states.push(voter.status === "alive" ? "silent" : voter.status);
  if (!voter.enrolled) states.push("not enrolled");
  if (voter.joins) states.push("joins");
  if (voter.leaves) states.push("leaves");
  const item = make("li", voter.answers && voter.enrolled ? "" : "accent", named(voter.node));
  if (states.length) item.append(` ${states.join(", ")}`);
  return item;
}

function queue(nodes) {
  const first = nodes.slice(0, FIRST_WAITERS).flatMap((node) => [", ", named(node)]).slice(1);
  return nodes.length > FIRST_WAITERS ? [...first, ` and ${nodes.length - FIRST_WAITERS} more`] : first;
}

function roleRow(row) {
  const cell = (tag, role, className, ...children) => {
    const element = make(tag, className, ...children);
    element.setAttribute("role", role);
    return element;
  };
  const head = cell("th", "rowheader", "", named(row.role));
  head.scope = "row";
  head.title = `term ${row.term}`;
  const holder = row.holder === null ? make("span", "soft", "vacant") : named(row.holder);
  const gone = isGone(row) ? make("span", "accent", ` ${row.holder_status ?? "no member"}`) : "";
  const idle = isIdle(row) ? make("span", "accent note", row.idle === "lease_over" ? "lease is over" : "no run works") : "";
  const waiting = row.waiting?.length ? make("span", "soft note", "waiting: ", ...queue(row.waiting)) : "";
  const tr = make(
    "tr", "", head,
    cell("td", "cell", "", holder, gone, idle, waiting),
    cell("td", "cell", "", time(row.since)),
    cell("td", "cell", "why", unbroken(row.reason)),
  );
  tr.setAttribute("role", "row");
  return tr;
}

function changeItem(change) {
  const to = change.holder === null ? make("span", "", "vacant") : named(change.holder);
  const from = change.previous_holder === null ? [] : [named(change.previous_holder), " → "];
  return make(
    "li", "", named(change.role), ": ", ...from, to,
    make("span", "soft", time(change.at), change.reason && ` · ${unbroken(change.reason)}`),
  );
}

function slotText(run) {
  if (run.fate === "running") return "is running";
  if (run.fate === "unknown") return "was used; its end is no longer known";
  const atMost = run.reason.startsWith("the lease of ") ? "at most " : "";
  const after = run.begun && run.ended ? ` after ${atMost}${duration(run.begun, run.ended)}` : "";
  if (run.fate === "ended") return run.exit_code ? `exited with ${run.exit_code}${after}` : `done${after}`;
  return `was cut off${after}${run.reason && `: ${run.reason}`}`;
}

function slotItem([role, runs]) {
  const latest = runs[0];
  const isBad = (run) => run.fate === "cut_off" || Boolean(run.exit_code);
  const marks = [...runs].reverse().map((run) => {
    const mark = make("span", `mark ${run.fate}${isBad(run) ? " accent" : ""}`);
    const start = run.begun && run.node ? `${when(new Date(run.begun))} on ${run.node}` : run.slot;
    mark.title = `${start}: ${slotText(run)}`;
    return mark;
  });
  const row = make("span", "marks", ...marks);
  row.setAttribute("role", "img");
  row.setAttribute("aria-label", `the latest ${runs.length}: ${runs.filter(isBad).length} failed`);
  const text = make("span", isBad(latest) ? "accent" : "", slotText(latest));
  const start = latest.begun && latest.node ? [time(latest.begun), " on ", named(latest.node)] : [latest.slot];
  return make("li", "", make("span", "line", named(role), row), make("span", "soft", ...start, ", ", text));
}

// Replaces a part of the page only if it has changed, which preserves the selection and the focus.
function show(id, data, makeItem) {
  const key = JSON.stringify([data, new Date().toDateString()]);
  if (shown[id] !== key) $(id).replaceChildren(...data.map(makeItem));
  shown[id] = key;
  return data.length > 0;
}

function showRoles() {
  const wanted = $("filter").value.trim().toLowerCase();
  const matches = (row) => [row.role, row.holder ?? "vacant", ...(row.waiting ?? [])].join("\n").toLowerCase().includes(wanted);
  const rows = state.roles.filter(matches).sort((a, b) => needsHelp(b) - needsHelp(a) || byName(a.role, b.role));
  const total = state.roles.length;
  const isLong = rows.length > FIRST_ROLES && !showsAll;
  show("roles", isLong ? rows.slice(0, FIRST_ROLES) : rows, roleRow);
  $("filter").hidden = total <= FIRST_ROLES / 2;
  $("count").textContent = wanted ? `${rows.length} of ${total}` : total > FIRST_ROLES / 2 ? `${total}` : "";
  $("all").hidden = !isLong;
  $("all").textContent = `Show all ${rows.length}`;
  $("held").querySelector("table").hidden = !rows.length;
  if (!total) $("count").replaceChildren(...withCommands("None yet. `polity elect ROLE` creates one."));
}

function render() {
  const parts = verdict();
  ["headline", "detail", "advice"].forEach((id, index) => {
    const content = (text) => make("span", "", ...(id === "advice" ? withCommands(text) : [text]));
    show(id, parts[index] ? [parts[index]] : [], content);
  });
  document.title = `${parts[0].replace(/\.$/, "")} · polity`;
  if (!state) return;
  const isOld = isUnreachable || state.outcome !== "told";
  const voters = state.electorate?.voters ?? [];
  $("state").classList.toggle("trouble", isOld || voters.some((v) => !v.answers) || state.roles.some(needsHelp));
  $("electorate").classList.toggle("old", isUnreachable);
  $("columns").classList.toggle("old", isOld);
  $("seen").textContent = `${state.node ? `seen by ${state.node} at ` : ""}${answeredAt.toLocaleTimeString("en-GB")}`;
  $("electorate").hidden = !show("voters", voters, voterItem);
  $("columns").hidden = isOld && !state.roles.length;
  showRoles();
  const slots = new Map();
  for (const run of state.slots) slots.set(run.role, [...(slots.get(run.role) ?? []), run]);
  $("slots").parentElement.hidden = !show("slots", [...slots], slotItem);
  $("changes").parentElement.hidden = !show("changes", state.changes, changeItem);
}

async function update() {
  clearTimeout(timer);
  try {
    const response = await fetch("status", { cache: "no-store", signal: AbortSignal.timeout?.(TIMEOUT_MS) });
    if (!response.ok) throw new Error(response.statusText);
    state = await response.json();
    answeredAt = new Date();
    isUnreachable = false;
  } catch {
    isUnreachable = true;
  }
  render();
  clearTimeout(timer);
  if (!document.hidden) timer = setTimeout(update, EVERY_MS);
}

$("filter").addEventListener("input", showRoles);
$("all").addEventListener("click", () => {
  showsAll = true;
  showRoles();
});
document.addEventListener("visibilitychange", () => document.hidden || update());
update();
