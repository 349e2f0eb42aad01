"use strict";
// Polls `status` every few seconds and renders it. User-chosen names are only ever inserted as text, never as HTML.

const EVERY_MS = 3000;
const TIMEOUT_MS = 20000;
const FIRST_ROLES = 24; // how many roles are listed before "Show all" is clicked
const FIRST_WAITERS = 5;
const FIRST_PROBLEMS = 8;
const PAUSED = "(paused)";
const STATES = { crashing: "fails again and again", cut_off: "cut off", overrun: "still runs at its next time" };

const $ = (id) => document.getElementById(id);
const HEADINGS = [...document.querySelectorAll("thead th")].map((heading) => heading.textContent);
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
  if (days === -1) return "tomorrow";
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

const isGone = (row) => ![null, PAUSED].includes(row.holder) && !["alive", "leaving"].includes(row.holder_status);
const isIdle = (row) => Boolean(row.idle);
// A node without a quorum blames no holder, because it may itself be the node that is gone.
const needsHelp = (row) => state.outcome === "told" && (isGone(row) || isIdle(row));
const workOf = (role) => [...(state.work?.services ?? []), ...(state.work?.jobs ?? [])].find((one) => one.role === role);
const hasError = (row) => (state.work?.problems ?? []).some((one) => one.role === row.role && one.level === "error");
const isUrgent = (row) => needsHelp(row) || hasError(row);
const isCurrent = () => !isUnreachable && state.outcome === "told";
// A node may be named "constructor". A page that stays open may meet an agent that sends no addresses.
const addressOf = (node) => (node !== null && Object.hasOwn(state.addresses ?? {}, node) ? state.addresses[node] : "");

// The summary for a node without a quorum. It cannot tell whether the others are down, or it is cut off from them.
function withoutQuorum() {
  const { node, error, hint, confirmed, electorate } = state;
  const asOf = confirmed
    ? `The roles below are as they were at ${when(new Date(confirmed))}, when a quorum last answered.`
    : `The roles below are as ${node} remembers them, and may be out of date.`;
  const age = state.roles.length ? asOf : "";
  if (electorate?.has_quorum) return ["The voters answer too slowly.", `${sentence(error)} ${age}`, sentence(hint)];
  const headline = `${node} cannot reach a quorum.`;
  const advice = electorate?.hint || sentence(hint);
  const voters = electorate?.voters ?? [];
  const reached = new Set([node, ...voters.filter((voter) => voter.answers || voter.set_back).map((voter) => voter.node)]);
  const others = voters.map((voter) => voter.node).filter((name) => !reached.has(name));
  if (electorate && !others.length) return [headline, age, advice];
  const down = others.length ? `${listed(others)} ${others.length === 1 ? "is" : "are"}` : "the voters are";
  const carryOn = !electorate || others.length >= electorate.quorum ? " and the others carry on without it" : "";
  return [
    headline,
    `Either ${down} down, or ${node} itself is cut off${carryOn}. ${age}`,
    "To find out which, run `polity voters` on one of those nodes. If it has a quorum, check this node's network and firewall." +
      (advice && " Otherwise:"),
    advice,
  ];
}

// Returns the summary at the top of the page: a headline, a detail, and paragraphs of advice.
function verdict() {
  const node = state?.node ?? "This node";
  if (isUnreachable) {
    if (!state) return ["The agent does not answer.", "This page tries again by itself."];
    return [
      `${node} does not answer.`,
      `Its agent last answered at ${when(answeredAt)}. The page shows the state at that time.`,
      "Open the page of another node, or run `polity voters` there.",
    ];
  }
  const { outcome, error, hint, confirmed, electorate } = state;
  if (outcome === "no_quorum") return withoutQuorum();
  if (state.is_unfounded) {
    return [
      `${node} knows no polity yet.`,
      sentence(error),
      "After `polity init`, the polity is founded by itself once enough voters have joined.",
      sentence(hint),
    ];
  }
  if (outcome === "error") {
    const old = confirmed ? `The page shows the state at ${when(new Date(confirmed))}.` : "";
    const isShort = error.length < 45;
    return isShort ? [sentence(error), old, sentence(hint)] : [`${node} cannot read the state of the cluster.`, `${sentence(error)} ${old}`, sentence(hint)];
  }
  const enrolled = electorate.voters.filter((voter) => voter.enrolled);
  const silent = enrolled.filter((voter) => !voter.answers).map((voter) => voter.node);
  const spare = electorate.may_fail;
  const more = silent.length ? " more" : "";
  const rest = spare
    ? `Even if ${spare}${more} ${spare === 1 ? "voter fails" : "voters fail"}, roles can change hands.`
    : `If 1${more} voter fails, no role can change hands.`;
  const voters = silent.length
    ? `${listed(silent)} ${silent.length === 1 ? "does" : "do"} not answer.`
    : enrolled.length === 1 ? "The only voter answers." : `All ${enrolled.length} voters answer.`;
  // A page that stays open may meet an agent of an earlier version, which judges no work.
  return state.work ? [`${state.work.headline}.`, `${voters} ${rest}`, electorate.hint] : [voters, rest, electorate.hint];
}

// A backtick in a role's name must not end the code in a hint.
function problemItem({ level, role, text, hint }) {
  const advice = role?.includes("`") ? [hint] : withCommands(hint);
  return make("li", level, make("b", "", named(text)), make("span", "soft", ...advice));
}

function maintenanceItem([what, { name, reason, since }]) {
  const details = [since && "since ", since && time(since), since && reason && " · ", reason && named(reason)];
  return make("li", "", make("b", "", named(name), ` is ${what}`), make("span", "soft", ...details.filter(Boolean)));
}

function sentence(text) {
  return text && `${text[0].toUpperCase()}${text.slice(1)}${/[.?!]$/.test(text) ? "" : "."}`;
}

// Renders the parts of a text that are in `backticks` as code.
function withCommands(text) {
  return text.split("`").map((part, index) => (index % 2 ? make("code", "", part) : part));
}

const address = (text) => (text ? [" ", make("span", "address", text)] : []);

function voterItem([voter, ip]) {
  const states = [];
  if (voter.set_back) states.push("rolled back");
  else if (!voter.answers) states.push(voter.status === "left" ? "has left" : "does not answer");
  if (!voter.enrolled) states.push("not enrolled");
  if (voter.joins) states.push("joins");
  if (voter.leaves) states.push("leaves");
  const item = make("li", voter.answers && voter.enrolled ? "" : "accent", named(voter.node), ...address(ip));
  if (states.length) item.append(" ", make("span", "status", states.join(", ")));
  return item;
}

function queue(nodes) {
  const first = nodes.slice(0, FIRST_WAITERS).flatMap((node) => [", ", named(node)]).slice(1);
  return nodes.length > FIRST_WAITERS ? [...first, ` and ${nodes.length - FIRST_WAITERS} more`] : first;
}

function trouble(row) {
  if (isGone(row)) return { failed: "has failed", left: "has left" }[row.holder_status] ?? "is unknown to Serf";
  return row.idle === "lease_over" ? "its lease is over" : "no run works there";
}

// The agent has quoted the names in the command.
function help(row) {
  const text = isGone(row)
    ? ["If ", named(row.holder), " is really down and no other node takes over, free the role from any node:"]
    : ["Start ", make("code", "", "polity run"), " on ", named(row.holder), ", or free the role from any node:"];
  return [...text, make("code", "command", row.recall)];
}

function vacancyText(work) {
  if (work?.next) return ["next run ", time(work.next)];
  return [["starting", "finished"].includes(work?.state) ? work.state : "vacant"];
}

function roleRow(row) {
  const element = (tag, role, className, ...children) => {
    const made = make(tag, className, ...children.filter((child) => child !== ""));
    made.setAttribute("role", role);
    return made;
  };
  const cell = (className, ...children) => element("td", "cell", className, ...children);
  const head = element("th", "rowheader", "", named(row.role));
  head.scope = "row";
  const vacancy = row.hasError ? [] : [make("span", "soft", ...vacancyText(row.work))];
  const holder = row.holder === null ? vacancy : row.holder === PAUSED ? [make("span", "soft", "paused")] : [named(row.holder), ...address(row.address)];
  const problem = row.needsHelp ? trouble(row) : row.hasError ? STATES[row.work.state] ?? row.work.state : "";
  const slot = row.slot ? ["for the slot ", make("bdi", "slot", row.slot), row.reason && "; "] : [];
  const cells = [
    cell("holder", ...holder, problem && make("span", "accent", problem)),
    cell("waiting", ...queue(row.waiting ?? [])),
    cell("term", `${row.term}`),
    cell("since soft", time(row.since)),
    cell("why soft", ...slot, unbroken(row.reason)),
  ];
  cells.forEach((one, index) => (one.dataset.heading = HEADINGS[index + 1]));
  if (row.recall) cells.push(cell("help", ...help(row)));
  return element("tr", "row", "", head, ...cells);
}

// A role with what its row needs from the rest of the state.
function withDetails(row) {
  const run = state.slots.find((one) => one.role === row.role && one.term === row.term && one.fate === "running");
  return {
    ...row,
    address: addressOf(row.holder),
    slot: run?.slot,
    needsHelp: needsHelp(row),
    hasError: hasError(row),
    work: workOf(row.role),
    recall: isCurrent() ? row.recall : null,
  };
}

function changeText({ holder, previous_holder: previous }) {
  if (holder === PAUSED) return [" was paused"];
  if (previous === PAUSED) return holder === null ? [" was resumed"] : [" was resumed on ", named(holder)];
  if (holder === null) return previous === null ? [" became vacant"] : [" is no longer held by ", named(previous)];
  if (previous === null) return [" went to ", named(holder)];
  if (previous === holder) return [" went to ", named(holder), " again"];
  return [" went from ", named(previous), " to ", named(holder)];
}

function changeItem(change) {
  return make(
    "li", "", make("b", "", named(change.role)), ...changeText(change),
    make("span", "soft", time(change.at), ` · term ${change.term}`, change.reason && ` · ${unbroken(change.reason)}`),
  );
}

function slotText(run) {
  if (run.fate === "running") return run.isNodeGone ? "started, but the node is gone" : "running";
  if (run.fate === "unknown") return "end unknown";
  const atMost = run.reason.startsWith("the lease of ") ? "at most " : "";
  const after = run.begun && run.ended ? ` after ${atMost}${duration(run.begun, run.ended)}` : "";
  if (run.fate === "ended") return run.exit_code ? `failed with exit code ${run.exit_code}${after}` : `done${after}`;
  return `cut off${after}${run.reason && `: ${run.reason}`}`;
}

function slotItem([role, runs]) {
  const latest = runs[0];
  const isBad = (run) => run.fate === "cut_off" || Boolean(run.exit_code);
  const marks = [...runs].reverse().map((run) => {
    const mark = make("span", `mark ${run.fate !== "ended" ? run.fate : run.exit_code ? "failed" : "done"}`);
    const start = run.begun && run.node ? `${when(new Date(run.begun))} on ${run.node}` : run.slot;
    mark.title = `${start}: ${slotText(run)}`;
    return mark;
  });
  const row = make("span", "marks", ...marks);
  row.setAttribute("role", "img");
  row.setAttribute("aria-label", `the latest ${runs.length}: ${runs.filter(isBad).length} failed`);
  const text = make("span", isBad(latest) || latest.isNodeGone ? "accent" : "", slotText(latest));
  const start = latest.begun && latest.node ? [time(latest.begun), " on ", named(latest.node)] : [latest.slot];
  return make("li", "", make("span", "line", make("b", "", named(role)), row), make("span", "soft", ...start, ", ", text));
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
  const rows = state.roles.filter(matches).sort((a, b) => isUrgent(b) - isUrgent(a) || byName(a.role, b.role));
  const total = state.roles.length;
  const isLong = rows.length > FIRST_ROLES && !showsAll;
  show("roles", (isLong ? rows.slice(0, FIRST_ROLES) : rows).map(withDetails), roleRow);
  $("filter").hidden = total <= FIRST_ROLES / 2;
  $("count").textContent = wanted ? `${rows.length} of ${total}` : total > FIRST_ROLES / 2 ? `${total}` : "";
  $("all").hidden = !isLong;
  $("all").textContent = `Show all ${rows.length}`;
  $("held").querySelector("table").hidden = !rows.length;
  if (!total) $("count").replaceChildren(...withCommands("None yet. `polity run ROLE -- COMMAND` creates one."));
}

function render() {
  const [headline, detail, ...advice] = verdict();
  show("headline", [headline], (text) => text);
  show("detail", [detail.trim()].filter(Boolean), (text) => text);
  show("advice", advice.filter(Boolean), (text) => make("p", "", ...withCommands(text)));
  document.title = `${headline.replace(/\.$/, "")} · polity`;
  if (!state) return;
  const isOld = !isCurrent();
  const voters = state.electorate?.voters ?? [];
  const problems = isOld ? [] : state.work?.problems ?? [];
  const more = problems.length - FIRST_PROBLEMS;
  const rest = { level: "warning", text: `and ${more} more`, hint: "`polity status --all` lists them" };
  show("problems", [...problems.slice(0, FIRST_PROBLEMS), ...(more > 0 ? [rest] : [])], problemItem);
  const planned = ["drained", "paused"].flatMap((what) => (state.work?.[what] ?? []).map((one) => [what, one]));
  show("maintenance", isOld ? [] : planned, maintenanceItem);
  $("state").classList.toggle("trouble", isOld || state.work?.level === "error");
  $("electorate").classList.toggle("old", isUnreachable);
  $("data").classList.toggle("old", isOld);
  $("seen").textContent = `${state.node ? `seen by ${state.node} at ` : ""}${answeredAt.toLocaleTimeString("en-GB")}`;
  $("electorate").hidden = !show("voters", voters.map((voter) => [voter, addressOf(voter.node)]), voterItem);
  $("data").hidden = isOld && !state.roles.length;
  showRoles();
  const slots = new Map();
  const gone = new Set(state.roles.filter((row) => needsHelp(row) && isGone(row)).map((row) => row.role));
  for (const run of state.slots) {
    const isNodeGone = run.fate === "running" && gone.has(run.role);
    slots.set(run.role, [...(slots.get(run.role) ?? []), { ...run, isNodeGone }]);
  }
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
