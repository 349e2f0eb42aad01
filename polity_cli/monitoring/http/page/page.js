"use strict";
// Polls `status` every few seconds and renders it. User-chosen names are only ever inserted as text, never as HTML.

const EVERY_MS = 3000;
const TIMEOUT_MS = 20000;
const CURRENT_MS = 9000; // how long a response counts as current: the pause, and a read that waits for a frozen voter
const FIRST_ROLES = 24; // how many rows a table has before "Show all" is clicked, unless more have a problem
const FIRST_WAITERS = 5;
const FIRST_PROBLEMS = 8;
const WIDTHS = { services: [5, 5, 5, 5, 7.5], jobs: [5, 5, 5, 5, 7.5], roles: [5, 5, 4, 2, 3.5, 7.5] }; // of the columns
const UNITS = [["days", 86400], ["h", 3600], ["min", 60]];
const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone; // the browser's, in which the page shows its times
const PAUSED = "(paused)";
const COMMAND_STATES = ["halted", "suspended"]; // problems that take the place of a state, as in `polity status`
const STATES = { crashing: "keeps failing", cut_off: "interrupted", overrun: "running too long" };

const $ = (id) => document.getElementById(id);
let state = null; // the latest response
let problemsByRole = new Map(); // of that response
let receivedAt = 0; // by this browser's clock, which may differ from the agent's
let isUnreachable = false; // the latest request has failed
let isWaiting = false; // a request is in progress
let wasOverdue = false; // when the page was last rendered
let showsAll = false;
let timer = 0;
const shown = {}; // the keys of the items that each part of the page shows now

function make(tag, className, ...children) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...children.flatMap(withWholeOptions));
  return element;
}

// Keeps a line from breaking after the dashes of an option. Unlike a joining character, this does not change a copied command.
function withWholeOptions(child) {
  if (typeof child !== "string") return [child];
  return child.split(/(\B--?[a-z][\w-]*)/).filter(Boolean).map((part) => {
    if (!/^--?[a-z][\w-]*$/.test(part)) return part;
    return Object.assign(document.createElement("span"), { className: "option", textContent: part });
  });
}

// Isolates a name, so that right-to-left text does not reorder its surroundings.
const named = (text) => make("bdi", "", text);

// Prevents a line break between a number and its unit.
const unbroken = (text) => text.replace(/(\d) (?=(s|min|h|days)\b)/g, "$1\u00a0");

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

const duration = (start, end) => inUnits(Math.max(0, (new Date(end) - new Date(start)) / 1000));

// Python rounds a half to the even number.
const rounded = new Intl.NumberFormat("en", { maximumFractionDigits: 0, roundingMode: "halfEven", useGrouping: false }).format;

// Formats seconds like `duration` in status/node_problems.py, in a unit that divides the length of the lease.
function inUnits(seconds, lease = 0) {
  const [unit, length] = UNITS.find(([, one]) => seconds >= 2 * one && lease % one === 0) ?? ["s", 1];
  return `${rounded(seconds / length)} ${unit}`;
}

// Describes the lease of an elected role. The status has only the shortest time left among the role's seats.
function leaseText({ lease_s: length, lease_left_s: left, holders }) {
  if (!length) return "";
  const lease = `lease ${inUnits(length, length)}`;
  if (!isCurrent()) return lease;
  const hasSeats = holders.length > 1;
  if (!left) return `${lease}, not renewed${hasSeats ? " on some seats" : ""}`;
  return `${lease}, ${hasSeats ? "at least " : ""}${inUnits(left, length)} left`;
}

// shard-2 comes before shard-10.
const byName = new Intl.Collator("en", { numeric: true }).compare;

function grouped(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    if (!groups.has(keyOf(item))) groups.set(keyOf(item), []);
    groups.get(keyOf(item)).push(item);
  }
  return groups;
}

const roleOf = (seat) => seat.replace(/#\d+$/, ""); // web#2 is a seat of web
const isGone = (row) => ![null, PAUSED].includes(row.holder) && !["alive", "leaving"].includes(row.holder_status);
const isIdle = (row) => Boolean(row.idle);
// Without a quorum no holder is flagged as down, because this node may be the one that is partitioned.
const needsHelp = (row) => state.outcome === "told" && (isGone(row) || isIdle(row));
const problemsOf = (role) => problemsByRole.get(role) ?? [];
// Advice that is out of date could do harm.
const causesOf = (role) => problemsOf(role).map((one) => (isCurrent() ? one : { ...one, hint: "" }));
const levelOf = (problems) => ["error", "warning"].find((level) => problems.some((one) => one.level === level)) ?? "";
const commandState = (problems) => problems.find(({ kind }) => COMMAND_STATES.includes(kind))?.kind;
const cannotWrite = (voter) => voter.can_write === false;
// The wall clock also advances while this computer sleeps.
const isOverdue = () => Boolean(state) && Math.abs(Date.now() - receivedAt) > CURRENT_MS;
const isOutdated = () => isUnreachable || isOverdue();
const isCurrent = () => !isOutdated() && state.outcome === "told";
const entries = () => state.overview ?? state.work?.problems ?? []; // an open page may meet an older agent
// A node may be named "constructor". A page that stays open may meet an agent that sends no addresses.
const addressOf = (node) => (node !== null && Object.hasOwn(state.addresses ?? {}, node) ? state.addresses[node] : "");

// Describes when the roles on the page were true. That may be long before the latest response.
function ageOfRoles() {
  if (!state.roles.length) return "";
  if (!state.confirmed) return `The roles below come from the local records of ${state.node}, and may be out of date.`;
  return `The roles below are as they were at ${when(new Date(state.confirmed))}.`;
}

// The summary for a node without a quorum. It cannot tell whether the others are down, or it is cut off from them.
function withoutQuorum() {
  const { node, error, hint, electorate } = state;
  const age = ageOfRoles();
  if (electorate?.has_quorum) return ["The voters are responding too slowly.", `${sentence(error)} ${age}`, sentence(hint)];
  const headline = `${node} cannot reach a quorum.`;
  const advice = electorate?.hint || sentence(hint);
  const voters = electorate?.voters ?? [];
  const reached = new Set([node, ...voters.filter((voter) => voter.answers || voter.set_back).map((voter) => voter.node)]);
  const others = voters.map((voter) => voter.node).filter((name) => !reached.has(name));
  if (electorate && !others.length) return [headline, age, advice];
  const down = others.length ? `${listed(others)} ${others.length === 1 ? "is" : "are"}` : "the voters are";
  const carryOn = !electorate || others.length >= electorate.quorum ? " and the cluster continues without it" : "";
  return [
    headline,
    `Either ${down} down, or ${node} itself is partitioned${carryOn}. ${age}`,
    "To find out which, run `polity voters` on one of those nodes. If it has a quorum, check this node's network and firewall." +
      (advice && " Otherwise:"),
    advice,
  ];
}

// Returns the summary at the top of the page: a headline, a detail, and paragraphs of advice.
function verdict() {
  const node = state?.node ?? "This node";
  if (!state) return ["The polity agent is not responding.", "This page will retry automatically."];
  if (isOutdated()) {
    const age = `Its latest status is from ${when(new Date(state.asked))}. ${ageOfRoles()}`;
    if (!isUnreachable) return [`Waiting for a current status from ${node}.`, age];
    return [`${node} is not responding.`, age, "Open the page of another node, or run `polity voters` there."];
  }
  const { outcome, error, hint, electorate } = state;
  if (outcome === "no_quorum") return withoutQuorum();
  if (state.is_unfounded) {
    return [`${node} is not part of a cluster yet.`, sentence(error), sentence(hint)];
  }
  if (outcome === "error") {
    const old = ageOfRoles();
    const isShort = error.length < 45;
    return isShort ? [sentence(error), old, sentence(hint)] : [`${node} cannot read the state of the cluster.`, `${sentence(error)} ${old}`, sentence(hint)];
  }
  const enrolled = electorate.voters.filter((voter) => voter.enrolled);
  const silent = enrolled.filter((voter) => !voter.answers && !cannotWrite(voter)).map((voter) => voter.node);
  const unwritable = enrolled.filter(cannotWrite).map((voter) => voter.node);
  const isOrAre = (nodes) => (nodes.length === 1 ? "is" : "are");
  const faults = [
    silent.length && `${listed(silent)} ${isOrAre(silent)} not responding.`,
    unwritable.length && `${listed(unwritable)} cannot write to disk, and so cannot vote.`,
  ].filter(Boolean).join(" ");
  const rest = outlook(electorate, faults ? " more" : "");
  const voters = faults || (enrolled.length === 1 ? "The only voter is responding." : `All ${enrolled.length} voters are responding.`);
  const advice = entries().slice(0, FIRST_PROBLEMS).some((one) => one.hint === electorate.hint) ? "" : electorate.hint;
  // `work` is null without a quorum.
  return state.work ? [`${state.work.summary}.`, `${voters} ${rest}`, advice] : [voters, rest, advice];
}

// What the next failure of a voter would mean, unless a problem in the list says that already.
function outlook({ may_fail: spare, has_quorum: hasQuorum }, more) {
  if (spare > 0) return `The cluster can tolerate ${spare}${more} voter ${spare === 1 ? "failure" : "failures"}.`;
  const listedProblems = entries().slice(0, FIRST_PROBLEMS);
  if (listedProblems.some(({ kind }) => kind === "no_spare" || kind === "no_writes")) return "";
  const effect = state.work?.services.length || state.work?.jobs.length ? "all services and jobs stop" : "all elections fail";
  return hasQuorum ? `If 1${more} voter fails, ${effect}.` : `Without a quorum, ${effect}.`;
}

// A backtick in a role's name must not end the code in a hint.
const adviceFor = (role, hint) => (role?.includes("`") ? [hint] : withCommands(hint));

function problemItem({ level, role, text, hint }) {
  return make("li", level, make("b", "", named(text)), make("span", "soft", ...adviceFor(role, hint)));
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
  return text.split("`").map((part, index) => (index % 2 ? make("code", "", part) : unbroken(part)));
}

const address = (text) => (text ? [" ", make("span", "address", text)] : []);

function voterItem([voter, ip]) {
  const states = [];
  if (voter.set_back) states.push("rolled back");
  else if (cannotWrite(voter)) states.push("cannot write");
  else if (!voter.answers) states.push(voter.status === "left" ? "has left" : "not responding");
  if (!voter.enrolled) states.push("not on the voter list");
  if (voter.joins) states.push("joining");
  if (voter.leaves) states.push("leaving");
  const item = make("li", voter.answers && voter.enrolled && !cannotWrite(voter) ? "" : "accent", named(voter.node), ...address(ip));
  if (states.length) item.append(" ", make("span", "status", states.join(", ")));
  return item;
}

// Returns notes about nodes that send no report, and about mixed versions.
function nodeNotes() {
  const nodes = state.nodes ?? [];
  const names = (test) => listed(nodes.filter(test).map((one) => one.node));
  const unseen = names((one) => one.status === "alive" && one.has_report === false);
  const versions = [...new Set(nodes.map((one) => one.version).filter(Boolean))];
  const where = versions.map((version) => `${version} on ${names((one) => one.version === version)}`);
  return [
    unseen && `No status report from ${unseen}, so disk, clock and startup problems there cannot be detected.`,
    versions.length > 1 && `Versions differ: ${where.join("; ")}.`,
  ].filter(Boolean);
}

function queue(nodes) {
  const first = nodes.slice(0, FIRST_WAITERS).flatMap((node) => [", ", named(node)]).slice(1);
  return nodes.length > FIRST_WAITERS ? [...first, ` and ${nodes.length - FIRST_WAITERS} more`] : first;
}

function trouble(row) {
  if (isGone(row)) return { failed: "has failed", left: "has left" }[row.holder_status] ?? "is unknown to Serf";
  return row.idle === "lease_over" ? "lease expired" : "not running there";
}

// The agent has quoted the names in the command.
function help(row) {
  const text = isGone(row)
    ? ["If ", named(row.holder), " is really down and no other node takes over, release the role from any node:"]
    : ["Start ", make("code", "", "polity run"), " on ", named(row.holder), ", or release the role from any node:"];
  return [...text, make("code", "command", row.recall)];
}

// The hint of a problem. If it ends with the command that releases one of the seats, that is set apart for copying.
function nextStep({ role, hint }, seats) {
  const recall = seats.map((seat) => seat.recall).find((command) => command && hint.endsWith(`\`${command}\``));
  if (!recall) return adviceFor(role, hint);
  return [...adviceFor(role, hint.slice(0, -recall.length - 2)), make("code", "command", recall)];
}

function withRole(role, element) {
  element.setAttribute("role", role);
  return element;
}

const cell = (className, ...children) => withRole("cell", make("td", className, ...children.filter(Boolean)));
const line = (className, ...children) => make("div", className, ...children.filter(Boolean));

// Each cell gets the heading of its column, for narrow screens. Causes and advice take lines of their own.
function tableRow(id, { role, causes, seats }, cells) {
  const head = withRole("rowheader", make("th", "", named(role)));
  head.scope = "row";
  const headings = $(id).parentElement.querySelectorAll("thead th");
  cells.forEach((one, index) => (one.dataset.heading = headings[index + 1].textContent));
  const problems = causes.flatMap((cause) => [
    cell(`cause ${cause.level === "error" ? "accent" : ""}`, named(unbroken(cause.text))),
    ...(cause.hint ? [cell("help soft", ...nextStep(cause, seats))] : []),
  ]);
  const unadvised = seats.filter((seat) => seat.recall && !causes.some((cause) => cause.hint.includes(seat.recall)));
  const recalls = unadvised.map((seat) => cell("help soft", ...help(seat)));
  return withRole("row", make("tr", levelOf(causes), head, ...cells, ...problems, ...recalls));
}

const isHeld = (seat) => ![null, PAUSED].includes(seat.holder);
const holderOf = (seat) => [named(seat.holder), ...address(seat.address), seat.needsHelp && make("span", "accent", trouble(seat))];
function stateName(work) {
  if (work.commandState) return work.commandState;
  if (work.stopping_on) return "stopping";
  if (work.is_stopped) return "stopped";
  return STATES[work.state] ?? work.state;
}
const stateOf = (work) => line(work.hasError || work.commandState ? "accent" : "", stateName(work));

function serviceRow(service) {
  const held = service.seats.filter(isHeld);
  const others = [["not eligible", Object.keys(service.unfit)], ["drained", service.drained_standbys ?? []]];
  const standbys = service.standbys?.length ? line("", ...queue(service.standbys)) : line("soft", service.standbys ? "none" : "unknown");
  return tableRow("services", service, [
    cell("state", stateOf(service), service.since && line("soft", "since ", time(service.since))),
    cell(
      "holder",
      ...held.map((seat) => line("", ...holderOf(seat))),
      service.most > 1 ? line("soft", `${held.length} of ${service.most} seats`) : held.length && line("soft", `term ${held[0].term}`),
    ),
    cell("waiting", standbys, ...others.map(([what, nodes]) => nodes.length && line("soft", `${what}: `, ...queue(nodes)))),
    cell("members", ...(service.members ?? []).map((member) => line("", named(member)))),
  ]);
}

function jobRow(job) {
  const [latest] = job.runs;
  const failures = job.failures && line("soft", `${job.failures} ${job.failures === 1 ? "failure" : "failures in a row"}`);
  const result = latest && (latest.fate === "ended" ? !latest.exit_code : latest.isNodeGone) && `, ${unbroken(slotText(latest))}`;
  return tableRow("jobs", job, [
    cell("state", latest || job.state !== "unknown" ? stateOf(job) : line("soft", "has not run yet"), failures),
    cell("runs", latest && line("", strip(job.runs)), latest && line("soft", ...startOf(latest), result)),
    cell("success", time(job.last_success) || make("span", "soft", "none recorded")),
    cell(
      "schedule",
      job.line && line("", make("code", "", job.line), ...address(job.zone)),
      job.next && line("soft", "next run ", time(job.next), ...address(job.zone === ZONE ? "" : ZONE)),
    ),
  ]);
}

function roleRow(row) {
  const holder = isHeld(row) ? holderOf(row) : [make("span", "soft", row.holder === PAUSED ? "paused" : "vacant")];
  const lease = isHeld(row) && row.lease && line("note", unbroken(row.lease));
  const slot = row.slot ? ["for the slot ", make("bdi", "slot", row.slot), row.reason && "; "] : [];
  return tableRow("roles", { ...row, seats: [row] }, [
    cell("holder", ...holder, row.commandState && make("span", "accent", row.commandState), lease),
    cell("waiting", ...queue(row.waiting ?? [])),
    cell("term", `${row.term ?? ""}`),
    cell("since soft", time(row.since)),
    cell("why soft", ...slot, unbroken(row.reason)),
  ]);
}

// A role with what its row needs from the rest of the state.
function withDetails(row, runs, leases) {
  const run = runs.get(row.role)?.find((one) => one.term === row.term && one.fate === "running");
  const problems = [...problemsOf(row.role), ...problemsOf(roleOf(row.role))];
  return {
    ...row,
    address: addressOf(row.holder),
    slot: run?.slot,
    needsHelp: needsHelp(row),
    causes: [],
    lease: leases.get(row.role) ?? leases.get(roleOf(row.role)),
    commandState: commandState(problems.filter((one) => one.node === row.holder)),
    recall: isCurrent() ? row.recall : null,
  };
}

function changeText({ holder, previous_holder: previous }) {
  if (holder === PAUSED) return [" was paused"];
  if (previous === PAUSED) return holder === null ? [" was resumed"] : [" was resumed on ", named(holder)];
  if (holder === null) return previous === null ? [" became vacant"] : [" is no longer held by ", named(previous)];
  if (previous === null) return [" was acquired by ", named(holder)];
  if (previous === holder) return [" was acquired by ", named(holder), " again"];
  return [" moved from ", named(previous), " to ", named(holder)];
}

function changeItem(change) {
  return make(
    "li", "", make("b", "", named(change.role)), ...changeText(change),
    make("span", "soft", time(change.at), ` · term ${change.term}`, change.reason && ` · ${unbroken(change.reason)}`),
  );
}

function slotText(run) {
  if (run.fate === "running") return run.isNodeGone ? "started, but the node is down" : "running";
  if (run.fate === "unknown") return "result unknown";
  const atMost = run.reason.startsWith("the lease of ") ? "at most " : "";
  const after = run.begun && run.ended ? ` after ${atMost}${duration(run.begun, run.ended)}` : "";
  if (run.fate === "ended") return run.exit_code ? `failed with exit code ${run.exit_code}${after}` : `done${after}`;
  return `interrupted${after}${run.reason && `: ${run.reason}`}`;
}

const isBad = (run) => run.fate === "cut_off" || Boolean(run.exit_code);
const startOf = (run) => (run.begun && run.node ? [time(run.begun), " on ", named(run.node)] : [run.slot]);

function strip(runs) {
  const marks = [...runs].reverse().map((run) => {
    const mark = make("span", `mark ${run.fate !== "ended" ? run.fate : run.exit_code ? "failed" : "done"}`);
    const start = run.begun && run.node ? `${when(new Date(run.begun))} on ${run.node}` : run.slot;
    mark.title = `${start}: ${slotText(run)}`;
    return mark;
  });
  const row = make("span", "marks", ...marks);
  row.setAttribute("role", "img");
  row.setAttribute("aria-label", `${runs.filter(isBad).length} of the last ${runs.length} runs failed`);
  return row;
}

function slotItem([role, runs]) {
  const [latest] = runs;
  const text = make("span", isBad(latest) || latest.isNodeGone ? "accent" : "", slotText(latest));
  return make("li", "", make("span", "line", make("b", "", named(role)), strip(runs)), make("span", "soft", ...startOf(latest), ", ", text));
}

// Replaces only the items that have changed, which preserves a selection in the others while a lease counts down.
function show(id, data, makeItem) {
  const today = new Date().toDateString();
  const keys = data.map((item) => JSON.stringify([item, today]));
  const nodes = [...$(id).childNodes];
  data.forEach((item, index) => {
    if (index >= nodes.length) $(id).append(makeItem(item));
    else if (keys[index] !== shown[id]?.[index]) nodes[index].replaceWith(makeItem(item));
  });
  for (const node of nodes.slice(data.length)) node.remove();
  shown[id] = keys;
  return data.length > 0;
}

function runsByRole() {
  const gone = new Set(state.roles.filter((row) => needsHelp(row) && isGone(row)).map((row) => row.role));
  const runs = state.slots.map((run) => ({ ...run, isNodeGone: run.fate === "running" && gone.has(run.role) }));
  return grouped(runs, (run) => run.role);
}

// Without a quorum the status has no `work`, so services and jobs are listed among the other roles.
function tables(runs) {
  const detailed = (work) => ({
    ...work,
    most: work.seats,
    seats: [],
    runs: runs.get(work.role) ?? [],
    causes: causesOf(work.role),
    hasError: levelOf(problemsOf(work.role)) === "error",
    commandState: commandState(problemsOf(work.role)),
  });
  const [services, jobs] = [state.work?.services ?? [], state.work?.jobs ?? []].map((found) => found.map(detailed));
  const byRole = new Map([...services, ...jobs].map((work) => [work.role, work]));
  const leases = new Map((state.work?.held ?? []).map((held) => [held.role, leaseText(held)]));
  const others = [];
  for (const row of state.roles) {
    const work = byRole.get(row.role) ?? byRole.get(roleOf(row.role));
    (work?.seats ?? others).push(withDetails(row, runs, leases));
  }
  addCauses(others, [...problemsByRole.keys()].filter((role) => role !== null && !byRole.has(role)));
  return [["services", services, serviceRow], ["jobs", jobs, jobRow], ["roles", others, roleRow]];
}

// Gives each problem of these roles to the seats that it concerns, or else to the first. A role without a row gets one.
function addCauses(rows, roles) {
  const byRole = grouped(rows, (row) => (problemsByRole.has(row.role) ? row.role : roleOf(row.role)));
  for (const role of roles) {
    const seats = byRole.get(role) ?? [{ role, holder: null, reason: "", causes: [] }];
    if (!byRole.has(role)) rows.push(...seats);
    for (const cause of causesOf(role)) {
      const node = cause.node ?? cause.down_holder;
      const concerned = seats.filter((seat) => (node ? seat.holder === node : seat.needsHelp));
      for (const seat of concerned.length ? concerned : seats.slice(0, 1)) seat.causes.push(cause);
    }
  }
}

// Names the last table after its rows. A vacant role could be of any kind, and so could any role without a quorum.
function rolesTitle(rows, isOnlyTable) {
  const held = rows.filter(isHeld);
  const elected = held.filter((row) => row.is_elected && !row.commandState).length;
  if (elected && elected === rows.length) return "Elected roles";
  if (elected && elected < held.length && state.work) return "Elected roles and locks";
  return isOnlyTable ? "Roles" : "Other roles";
}

// Hides the columns that are empty in every row, and shares their width among the others.
function hideEmptyColumns(id) {
  const table = $(id).parentElement;
  const widths = WIDTHS[id].filter((_, index) => {
    const [heading, ...cells] = [...table.rows].map((row) => row.cells[index]);
    const isEmpty = cells.every((one) => !one.textContent && !one.childElementCount);
    for (const one of [heading, ...cells]) one.hidden = isEmpty;
    return !isEmpty;
  });
  table.style.setProperty("--columns", widths.map((width) => `minmax(0, ${width}fr)`).join(" "));
}

const needsAttention = (row) => row.causes.length > 0 || Boolean(row.needsHelp);

// Rows that need attention come first, and vacant locks last, because a table shows only its first rows.
function rank(row) {
  if (levelOf(row.causes) === "error") return 0;
  if (needsAttention(row)) return 1;
  if (row.holder !== null) return 2;
  return row.is_leaderless ? 3 : 4;
}

// The text that a row shows, and the nodes for which it has no room.
function wordsOf(row, makeRow) {
  const nodes = (row.seats ?? [row]).flatMap((seat) => [seat.holder ?? "vacant", ...(seat.waiting ?? [])]);
  const texts = [...makeRow(row).cells].map((one) => one.textContent);
  return [...texts, ...nodes].join("\n");
}

const searchable = (text) => text.replaceAll("\u00a0", " ").toLowerCase();

function showRoles() {
  const wanted = searchable($("filter").value.trim());
  const runs = runsByRole();
  let [total, found, isLong] = [0, 0, false];
  for (const [id, all, makeRow] of tables(runs)) {
    const rows = all.filter((row) => !wanted || searchable(wordsOf(row, makeRow)).includes(wanted));
    rows.sort((a, b) => rank(a) - rank(b) || byName(a.role, b.role));
    const first = rows.filter((row, index) => index < FIRST_ROLES || needsAttention(row));
    $(id).closest("section").hidden = !show(id, showsAll ? rows : first, makeRow);
    hideEmptyColumns(id);
    if (id === "roles") $("roles-title").textContent = rolesTitle(all, !total);
    total += all.length;
    found += rows.length;
    isLong ||= rows.length > first.length;
  }
  $("filter").hidden = total <= FIRST_ROLES / 2 && !wanted;
  $("count").textContent = wanted ? `${found} of ${total}` : total > FIRST_ROLES / 2 ? `${total} roles` : "";
  $("all").hidden = !isLong;
  $("omitted").hidden = !state.may_omit_roles;
  $("all").textContent = showsAll ? "Show fewer" : `Show all ${found}`; // hiding it would lose the focus
  if (!total) $("count").replaceChildren(...withCommands("No roles yet. `polity elect ROLE` creates one, as does adding a job or a service."));
  const jobs = state.work?.jobs ?? [];
  for (const job of jobs) runs.delete(job.role);
  $("slots").parentElement.hidden = !show("slots", [...runs], slotItem);
  const withMarks = $(jobs.length ? "jobs" : "slots").closest("section");
  if (!withMarks.contains($("key"))) withMarks.append($("key"));
}

function render() {
  const [headline, detail, ...advice] = verdict();
  show("headline", [headline], (text) => text);
  show("detail", [detail.trim()].filter(Boolean), (text) => text);
  show("advice", advice.filter(Boolean), (text) => make("p", "", ...withCommands(text)));
  // A hidden page does not poll, so its title cannot vouch for anything.
  const title = document.hidden && state ? `Not updated since ${when(new Date(state.asked))}` : headline;
  document.title = `${title.replace(/\.$/, "")} · polity`;
  wasOverdue = isOverdue();
  if (!state) return;
  const isOld = !isCurrent();
  const voters = state.electorate?.voters ?? [];
  const problems = isOld ? [] : entries();
  const more = problems.length - FIRST_PROBLEMS;
  const rest = { level: "warning", text: `and ${more} more`, hint: "`polity status --all` lists them" };
  show("problems", [...problems.slice(0, FIRST_PROBLEMS), ...(more > 0 ? [rest] : [])], problemItem);
  const planned = ["drained", "leaving", "paused", "pinned"].flatMap((what) => (state.work?.[what] ?? []).map((one) => [what, one]));
  show("maintenance", isOld ? [] : planned, maintenanceItem);
  $("state").classList.toggle("trouble", isOld || state.work?.level === "error");
  $("state").classList.toggle("at-risk", !isOld && state.work?.level === "warning");
  $("electorate").classList.toggle("old", isOutdated());
  $("data").classList.toggle("old", isOld);
  const asked = new Date(state.asked);
  const askedAt = `${dayOf(asked)} ${asked.toLocaleTimeString("en-GB")}`.trim();
  $("seen").textContent = `${state.node ? `reported by ${state.node} at ` : ""}${askedAt} · time zone ${ZONE}`;
  $("electorate").hidden = !show("voters", voters.map((voter) => [voter, addressOf(voter.node)]), voterItem);
  show("nodes", isOld ? [] : nodeNotes(), (text) => make("li", "", text));
  $("data").hidden = isOld && !state.roles.length;
  showRoles();
  $("changes").parentElement.hidden = !show("changes", state.changes, changeItem);
}

async function update() {
  if (isWaiting) return;
  isWaiting = true;
  clearTimeout(timer);
  try {
    const response = await fetch("status", { cache: "no-store", signal: AbortSignal.timeout?.(TIMEOUT_MS) });
    if (!response.ok) throw new Error(response.statusText);
    state = await response.json();
    problemsByRole = grouped(state.work?.problems ?? [], (one) => one.role);
    receivedAt = Date.now();
    isUnreachable = false;
  } catch {
    isUnreachable = true;
  }
  isWaiting = false;
  render();
  if (!document.hidden) timer = setTimeout(update, EVERY_MS);
}

$("filter").addEventListener("input", showRoles);
$("all").addEventListener("click", () => {
  showsAll = !showsAll;
  showRoles();
  if (!showsAll) $("all").scrollIntoView({ block: "nearest" });
});
document.addEventListener("visibilitychange", () => {
  if (state) render();
  if (!document.hidden) update();
});
setInterval(() => isOverdue() !== wasOverdue && render(), 1000);
update();
