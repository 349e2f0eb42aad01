"use strict";
// Shows what `status` tells, every few seconds. Names that people chose are only ever set as text.

const EVERY_MS = 3000;
const TIMEOUT_MS = 20000;
const FEW = 24; // roles that are listed at first

const $ = (id) => document.getElementById(id);
let told = null; // the latest answer
let answeredAt = null;
let isLost = false; // the agent has not answered the latest question
let showsAll = false;
let timer = 0;
const shown = {}; // what each part of the page shows now

function make(tag, className, ...children) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...children);
  return element;
}

// A name keeps its own direction of writing.
const named = (text) => make("bdi", "", text);

// A number stays on the line of its unit.
const whole = (text) => text.replace(/(\d) (?=(s|min|h)\b)/g, "$1\u00a0");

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

function lasted(begun, ended) {
  const seconds = Math.max(0, (new Date(ended) - new Date(begun)) / 1000);
  if (seconds < 120) return `${seconds} s`;
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;
}

// shard-2 comes before shard-10.
const byName = new Intl.Collator("en", { numeric: true }).compare;

const isGone = (row) => row.holder !== null && !["alive", "leaving"].includes(row.holder_status);

// What matters most now: a headline, a detail, and what to do.
function verdict() {
  const node = told?.node ?? "This node";
  if (isLost) {
    if (!told) return ["The agent does not answer.", "This page tries again by itself.", ""];
    return [`${node} does not answer.`, `Its agent last did at ${when(answeredAt)}. What follows was true then.`, ""];
  }
  const { outcome, error, hint, confirmed, electorate } = told;
  const asOf = confirmed
    ? `It last did at ${when(new Date(confirmed))}. The roles below are as they were then.`
    : `The roles below are as ${node} itself remembers them, which may be out of date.`;
  if (outcome === "no_quorum") return [`${node} cannot reach a quorum.`, asOf, electorate?.hint || sentence(hint)];
  if (outcome === "error") {
    const old = confirmed ? `What follows was true at ${when(new Date(confirmed))}.` : "";
    const isShort = error.length < 45;
    return isShort ? [sentence(error), old, sentence(hint)] : [`${node} cannot tell.`, `${sentence(error)} ${old}`, sentence(hint)];
  }
  const enrolled = electorate.voters.filter((voter) => voter.enrolled);
  const silent = enrolled.filter((voter) => !voter.answers).map((voter) => voter.node);
  const spare = electorate.may_fail;
  const may = spare ? `${spare}${silent.length ? " more" : ""} may fail` : "None of the others may fail";
  const rest = spare ? `${may}, and roles can still change hands.` : `${may}: without a quorum, no role changes hands.`;
  const left = told.roles.filter(isGone).map((row) => row.role);
  const held = left.length ? `${listed(left)} ${left.length === 1 ? "is" : "are"} held by a node that is gone.` : "";
  if (silent.length) {
    const headline = `${listed(silent)} ${silent.length === 1 ? "does" : "do"} not answer.`;
    return [headline, `${rest} ${held}`, electorate.hint];
  }
  if (held) return [held, rest.replace("None of the others", "No voter"), electorate.hint];
  return [
    enrolled.length === 1 ? "The only voter answers." : `All ${enrolled.length} voters answer.`,
    rest.replace("None of the others", "None"),
    electorate.hint,
  ];
}

function sentence(text) {
  return text && `${text[0].toUpperCase()}${text.slice(1)}${/[.?!]$/.test(text) ? "" : "."}`;
}

// Text with `commands` in it.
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
  const tr = make(
    "tr", "", head,
    cell("td", "cell", "", holder, gone),
    cell("td", "cell", "", time(row.since)),
    cell("td", "cell", "why", whole(row.reason)),
  );
  tr.setAttribute("role", "row");
  return tr;
}

function changeItem(change) {
  const to = change.holder === null ? make("span", "", "vacant") : named(change.holder);
  const from = change.previous_holder === null ? [] : [named(change.previous_holder), " → "];
  return make(
    "li", "", named(change.role), ": ", ...from, to,
    make("span", "soft", time(change.at), change.reason && ` · ${whole(change.reason)}`),
  );
}

function slotText(run) {
  if (run.fate === "running") return "is running";
  const after = run.begun && run.ended ? ` after ${lasted(run.begun, run.ended)}` : "";
  if (run.fate === "ended") return run.exit_code ? `ended with ${run.exit_code}${after}` : `done${after}`;
  return `was cut off${after}${run.reason && `: ${run.reason}`}`;
}

function slotItem([role, runs]) {
  const latest = runs[0];
  const isBad = (run) => run.fate !== "running" && run.exit_code !== 0;
  const marks = [...runs].reverse().map((run) => {
    const mark = make("span", `mark ${run.fate}${isBad(run) ? " accent" : ""}`);
    mark.title = `${when(new Date(run.begun))} on ${run.node}: ${slotText(run)}`;
    return mark;
  });
  const row = make("span", "marks", ...marks);
  row.setAttribute("role", "img");
  row.setAttribute("aria-label", `the latest ${runs.length}: ${runs.filter(isBad).length} failed`);
  const text = make("span", isBad(latest) ? "accent" : "", slotText(latest));
  return make(
    "li", "", make("span", "line", named(role), row),
    make("span", "soft", time(latest.begun), " on ", named(latest.node), ", ", text),
  );
}

// Replaces a part of the page if it has changed, so that a selection or the focus stays.
function show(id, data, makeItem) {
  const state = JSON.stringify([data, new Date().toDateString()]);
  if (shown[id] !== state) $(id).replaceChildren(...data.map(makeItem));
  shown[id] = state;
  return data.length > 0;
}

function showRoles() {
  const wanted = $("filter").value.trim().toLowerCase();
  const matches = (row) => `${row.role}\n${row.holder ?? "vacant"}`.toLowerCase().includes(wanted);
  const rows = told.roles.filter(matches).sort((a, b) => isGone(b) - isGone(a) || byName(a.role, b.role));
  const total = told.roles.length;
  const isLong = rows.length > FEW && !showsAll;
  show("roles", isLong ? rows.slice(0, FEW) : rows, roleRow);
  $("filter").hidden = total <= FEW / 2;
  $("count").textContent = wanted ? `${rows.length} of ${total}` : total > FEW / 2 ? `${total}` : "";
  $("all").hidden = !isLong;
  $("all").textContent = `Show all ${rows.length}`;
  $("held").querySelector("table").hidden = !rows.length;
  if (!total) $("count").replaceChildren(...withCommands("None yet. `polity elect ROLE` creates one."));
}

function showAll() {
  const parts = verdict();
  ["headline", "detail", "advice"].forEach((id, index) => {
    const content = (text) => make("span", "", ...(id === "advice" ? withCommands(text) : [text]));
    show(id, parts[index] ? [parts[index]] : [], content);
  });
  document.title = `${parts[0].replace(/\.$/, "")} · polity`;
  if (!told) return;
  const isOld = isLost || told.outcome !== "told";
  const voters = told.electorate?.voters ?? [];
  $("state").classList.toggle("trouble", isOld || voters.some((v) => !v.answers) || told.roles.some(isGone));
  $("electorate").classList.toggle("old", isLost);
  $("columns").classList.toggle("old", isOld);
  $("seen").textContent = `${told.node ? `seen by ${told.node} at ` : ""}${answeredAt.toLocaleTimeString("en-GB")}`;
  $("electorate").hidden = !show("voters", voters, voterItem);
  $("columns").hidden = isOld && !told.roles.length;
  showRoles();
  const slots = new Map();
  for (const run of told.slots) slots.set(run.role, [...(slots.get(run.role) ?? []), run]);
  $("slots").parentElement.hidden = !show("slots", [...slots], slotItem);
  $("changes").parentElement.hidden = !show("changes", told.changes, changeItem);
}

async function update() {
  clearTimeout(timer);
  try {
    const response = await fetch("status", { cache: "no-store", signal: AbortSignal.timeout?.(TIMEOUT_MS) });
    if (!response.ok) throw new Error(response.statusText);
    told = await response.json();
    answeredAt = new Date();
    isLost = false;
  } catch {
    isLost = true;
  }
  showAll();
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
