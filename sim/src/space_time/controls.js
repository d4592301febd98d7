// The controls of the page: filters, keys, wheel and pointer.

const byId = (id) => document.getElementById(id);

function element(tag, text, made = {}) {
  return Object.assign(document.createElement(tag), { textContent: text }, made);
}

// Changes what the diagram shows, and keeps the same time in its middle.
function change(what) {
  const middle = canvas.clientHeight / view.row / 2;
  const time = timeOf(view.top + middle);
  what();
  arrange();
  moveTo(placeOf(time) - middle);
}

function moveTo(top) {
  // Leaves empty space below the last row, so that the last finding is not at the edge.
  const most = shown.length - ((canvas.clientHeight - HEAD) / view.row) * 0.85;
  view.top = Math.max(0, Math.min(top, most));
  requestAnimationFrame(draw);
}

const goTo = (time) => moveTo(placeOf(time) - ((canvas.clientHeight - HEAD) / view.row) * 0.75);

// Least, greatest and usual height of a row in pixels. In true time, a second has ten thousand rows.
const [ROW_MIN, ROW_MAX, ROW_USUAL] = [0.002, 60, 18];

// Switches between rows and true time. The window shows the same period before and after.
function setScale(trueTime) {
  const seen = canvas.clientHeight - HEAD;
  const [from, until] = [timeOf(view.top), timeOf(view.top + seen / view.row)];
  chosen.trueTime = trueTime;
  arrange();
  view.row = trueTime ? Math.min(ROW_MAX, seen / Math.max(placeOf(until) - placeOf(from), 1)) : ROW_USUAL;
  moveTo(placeOf(from));
}

// Changes the height of the rows. The row under the pointer, or the middle one, keeps its position.
function zoom(factor, from = canvas.clientHeight / 2) {
  const place = view.top + (from - HEAD) / view.row;
  view.row = Math.max(ROW_MIN, Math.min(ROW_MAX, view.row * factor));
  moveTo(place - (from - HEAD) / view.row);
}

function switches(id, names, set) {
  for (const [key, title] of names) {
    const box = element("input", "", { type: "checkbox", checked: set.has(key) });
    box.onchange = () => change(() => (box.checked ? set.add(key) : set.delete(key)));
    const label = element("label", "");
    label.append(box, title);
    if (id === "classes") label.style.color = `var(--${title})`;
    byId(id).append(label);
  }
}

// Maximum number of findings in the margin. Later findings are often consequences of the first one.
const FINDINGS_MAX = 5;

// The calls, shards, actors and terms that a finding names. The reader can follow them through the run.
function namesIn(text) {
  const names = text.match(/\b(call|operation|shard|term|epoch) \d+\b|\b(?!n\d)[a-z]+-?\d+\b/g) ?? [];
  return [...new Set(names)].slice(0, 8);
}

function follow(text) {
  byId("text").value = text;
  chosen.text = text.toLowerCase();
  requestAnimationFrame(draw);
}

function fillFindings() {
  const place = byId("findings");
  place.append(element("h2", findings.length ? "What went wrong" : "Nothing went wrong"));
  for (const finding of findings.slice(0, FINDINGS_MAX)) {
    const box = element("div", "", { className: "finding", onclick: () => goTo(finding.at) });
    const where = finding.node === null ? "" : ` on ${name(finding.node)}`;
    box.append(element("b", finding.code), element("time", ` at ${seconds(finding.at)} s${where}`), element("div", finding.text.replaceAll("; ", ";\n"), { className: "what" }));
    place.append(box);
  }
  if (findings.length > FINDINGS_MAX) place.append(element("p", `and ${findings.length - FINDINGS_MAX} more, in the report`));
  const names = namesIn(findings.map((finding) => finding.text).join(" "));
  if (names.length) place.append("Follow: ");
  for (const text of names) place.append(element("button", text, { className: "follow", onclick: () => follow(text) }));
}

function fillLegend() {
  const rows = [
    ["→", "ink", "a message, from its sender to its receiver"], ["✖", "wrong", "on an arrow: the message did not arrive"],
    ["●", "ink", "what clients and actors do"], ["◆", "mark", "a node leads a shard, holds a lease, or reaches something rare"],
    ["■", "commit", "a commit: a replica applies an entry of its shard's log"],
    ["✖", "wrong", "on a lane: a crash, a stall or a panic"], ["▲", "ink", "a process starts or resumes"],
    ["⚡", "cut", "a fault of a disk, a clock or a link"],
    [" ", "down", "the node is down"], [" ", "stalled", "the node is stalled"],
    ["▌", "cut", "the node cannot reach some others"],
  ];
  for (const [sign, ink, text] of rows) {
    const [row, mark] = [element("li", ""), element("i", sign)];
    const isShade = sign === " ";
    mark.style[isShade ? "background" : "color"] = `var(--${ink})`;
    row.append(mark, element("span", text));
    byId("legend").append(row);
  }
  const keys = element("li", "");
  keys.innerHTML = "<span><kbd>↑</kbd> <kbd>↓</kbd> or drag: move · <kbd>+</kbd> <kbd>−</kbd> or Ctrl and wheel: zoom · <kbd>f</kbd>: what went wrong · <kbd>/</kbd>: find · <kbd>n</kbd>: next one found · <kbd>Esc</kbd>: show all alike</span>";
  byId("legend").append(keys);
  if (data.left_out) byId("legend").append(element("li", `${data.left_out} arrows and events before ${seconds(data.from)} s are left out.`));
}

function fillPage() {
  document.title = `${data.verdict}: ${data.title}`;
  byId("title").textContent = data.title;
  byId("verdict").textContent = data.verdict;
  byId("verdict").className = data.findings.length ? "wrong" : "";
  byId("report").textContent = data.report;
  switches("classes", [...data.classes.entries()], chosen.classes);
  switches("kinds", Object.entries(KINDS), chosen.kinds);
  switches("nodes", [...chosen.nodes].map((node) => [node, name(node)]), chosen.nodes);
  fillFindings();
  fillLegend();
  for (const fault of data.plan) {
    const row = element("li", "", { onclick: () => goTo(fault.at) });
    row.append(element("time", `${(fault.at / 1e6).toFixed(3)} `), fault.text);
    byId("plan").append(row);
  }
}

// The arrow or event nearest to the pointer.
function under(x, y) {
  let [best, nearest] = [null, 8];
  for (const { item, x1, y1, x2, y2 } of view.hits ?? []) {
    const [dx, dy] = [x2 - x1, y2 - y1];
    const part = Math.max(0, Math.min(1, ((x - x1) * dx + (y - y1) * dy) / (dx * dx + dy * dy || 1)));
    const distance = Math.hypot(x - x1 - part * dx, y - y1 - part * dy);
    if (distance < nearest) [best, nearest] = [item, distance];
  }
  return best;
}

function tell(item) {
  if (!item) return;
  const time = (micros) => (micros === null ? "unknown" : `${seconds(micros)} s`);
  const where = isMessage(item)
    ? `${name(item.from)} → ${name(item.to)}, ${data.classes[item.kind]}\nsent: ${time(item.sent)}\narrived: ${isLost(item) ? "not before the trace ends" : time(item.arrived)}`
    : `${item.node === null ? "the world" : name(item.node)} at ${time(item.at)}`;
  byId("details").textContent = `${where}\n${item.kind === "finding" ? `${item.code}: ` : ""}${describe(item)}`;
}

// Goes to the next event or arrow that contains the text.
function findNext(direction) {
  const middle = timeOf(view.top + ((canvas.clientHeight - HEAD) / view.row) * 0.7);
  const time = (item) => item.at ?? item.arrived ?? item.sent;
  const found = shown.events.concat(shown.messages).filter(isFound).map(time).sort((one, other) => one - other);
  const next = direction > 0 ? found.find((time) => time > middle) : found.findLast((time) => time < middle);
  goTo(next ?? (direction > 0 ? found[0] : found.at(-1)) ?? middle);
}

const KEYS = {
  ArrowUp: () => moveTo(view.top - 3), ArrowDown: () => moveTo(view.top + 3),
  PageUp: () => moveTo(view.top - canvas.clientHeight / view.row / 1.2),
  PageDown: () => moveTo(view.top + canvas.clientHeight / view.row / 1.2),
  Home: () => moveTo(0), End: () => moveTo(shown.length),
  "+": () => zoom(1.3), "=": () => zoom(1.3), "-": () => zoom(1 / 1.3),
  f: () => goTo(findings[0]?.at ?? data.until), n: () => findNext(1), N: () => findNext(-1),
  "/": () => byId("text").focus(), Escape: () => follow(""),
};

function listen() {
  let held = null;
  canvas.onpointerdown = (event) => {
    held = { y: event.clientY, top: view.top, moved: false };
    canvas.setPointerCapture(event.pointerId);
  };
  canvas.onpointermove = (event) => {
    if (held) {
      held.moved ||= Math.abs(event.clientY - held.y) > 3;
      moveTo(held.top - (event.clientY - held.y) / view.row);
      return;
    }
    view.pointed = under(event.offsetX, event.offsetY);
    if (!view.kept) tell(view.pointed);
    requestAnimationFrame(draw);
  };
  canvas.onpointerup = (event) => {
    if (!held?.moved) tell((view.kept = under(event.offsetX, event.offsetY)));
    held = null;
    requestAnimationFrame(draw);
  };
  canvas.onwheel = (event) => {
    event.preventDefault();
    if (event.ctrlKey) zoom(Math.exp(-event.deltaY / 300), event.offsetY);
    else moveTo(view.top + event.deltaY / view.row);
  };
  overview.onclick = (event) => moveTo((event.offsetY / overview.clientHeight) * shown.length - canvas.clientHeight / view.row / 2);
  byId("text").oninput = (event) => follow(event.target.value);
  byId("text").onkeydown = (event) => event.key === "Enter" && findNext(event.shiftKey ? -1 : 1);
  byId("scale").onchange = (event) => setScale(event.target.checked);
  byId("theme").onclick = () => setTheme(document.documentElement.dataset.theme === "dark" ? "light" : "dark");
  document.onkeydown = (event) => {
    if (event.target.type === "search" || event.ctrlKey || event.metaKey || !KEYS[event.key]) return;
    event.preventDefault();
    KEYS[event.key]();
  };
  window.onresize = () => moveTo(view.top);
}

function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  requestAnimationFrame(draw);
}

setTheme(window.matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light");
fillPage();
listen();
arrange();
// At first, the page follows a call, shard or operation that the first finding names.
follow(namesIn(findings[0]?.text ?? "").find((name) => /^(call|shard|operation) /.test(name)) ?? "");
KEYS.f();
