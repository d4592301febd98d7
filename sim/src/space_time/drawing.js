// Draws the diagram: lanes, arrows, events and shades, on a canvas of the size of the window.

const canvas = document.getElementById("picture");
const overview = document.getElementById("overview");
const view = { top: 0, row: 18, pointed: null, kept: null };

const AXIS = 92;
const HEAD = 30;
const MARGIN = 14;
const FONT = '12px system-ui, "DejaVu Sans", sans-serif';
const SIGNS = { panic: "✖", down: "✖", up: "▲", mark: "◆", fault: "⚡" };

// The height of a text next to a lane.
const LINE = 14;

// Each place has room for one text. The text with the lowest rank gets it.
const RANKS = { marked: 0, fault: 1, span: 2, event: 3, message: 4 };

const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
const y = (place) => HEAD + (place - view.top) * view.row;
const isMarked = (item) => item === view.pointed || item === view.kept || isFound(item);

// The lanes of the visible nodes, from left to right.
function lanes(width) {
  const nodes = [...chosen.nodes].sort((one, other) => one - other);
  const step = (width - AXIS - MARGIN) / Math.max(nodes.length, 1);
  return { step, x: new Map(nodes.map((node, at) => [node, AXIS + at * step + MARGIN])) };
}

// Sets the resolution of the canvas to that of the screen, so that lines are sharp.
function prepared(element) {
  const scale = window.devicePixelRatio || 1;
  const [width, height] = [element.clientWidth, element.clientHeight];
  if (element.width !== Math.round(width * scale) || element.height !== Math.round(height * scale)) {
    [element.width, element.height] = [Math.round(width * scale), Math.round(height * scale)];
  }
  const pen = element.getContext("2d");
  pen.setTransform(scale, 0, 0, scale, 0, 0);
  pen.clearRect(0, 0, width, height);
  return { pen, width, height };
}

function draw() {
  const { pen, width, height } = prepared(canvas);
  const all = { pen, width, height, ...lanes(width), hits: [], labels: [] };
  const colours = ["ink", "paper", "faint", "edge", "lane", "wrong", "focus", "down", "stalled", "cut", "mark", "commit", "accent"];
  all.colours = Object.fromEntries(colours.concat(data.classes).map((name) => [name, colour(name)]));
  pen.font = FONT;
  pen.textBaseline = "middle";
  const isVisible = (...places) => Math.max(...places) >= view.top - 3 && Math.min(...places) <= view.top + height / view.row + 3;
  const messages = shown.messages.filter((message) => isVisible(...ends(message)));
  const visible = shown.events.filter((event) => isVisible(event.place));
  const events = visible.filter((event) => event.kind !== "finding");
  // The arrows are faint only while the reader sees something that has the search text.
  all.isFollowing = messages.some(isFound) || events.some(isFound);
  drawLanes(all);
  for (const message of messages) drawMessage(all, message, ...ends(message));
  for (const event of events) drawEvent(all, event);
  drawLabels(all);
  for (const event of visible) if (event.kind === "finding") drawFinding(all, event);
  drawAxis(all);
  view.hits = all.hits;
  drawOverview(height);
}

// The start and the end of an arrow. A lost message has no end, so its arrow is short.
function ends(message) {
  if (message.sent === null) return [message.arrivedPlace - 0.8, message.arrivedPlace];
  return [message.sentPlace, isLost(message) ? message.sentPlace + 0.6 : message.arrivedPlace];
}

function drawLanes(all) {
  const { pen, height, step, x, colours } = all;
  for (const [node, at] of x) {
    pen.strokeStyle = colours.lane;
    pen.lineWidth = 1.5;
    line(pen, at, HEAD, at, height);
    for (const span of spans.filter((span) => span.node === node)) {
      const [from, until] = [Math.max(y(placeOf(span.from)), HEAD), Math.min(y(placeOf(span.until)), height)];
      if (until <= HEAD || from >= height) continue;
      const isCut = span.kind === "cut";
      pen.fillStyle = colours[span.kind];
      pen.fillRect(at - (isCut ? 7 : 10), from, isCut ? 3 : step - 4, until - from);
      const ink = isCut ? colours.cut : colours.ink;
      all.labels.push({ node, at: from + 10, until: until - LINE / 2, text: titleOf(span), ink, rank: RANKS.span });
    }
  }
}

function titleOf(span) {
  if (span.kind === "cut") return `no link to ${span.whom.map(name).join(", ")}`;
  return `${name(span.node)} is ${span.kind}`;
}

function line(pen, x1, y1, x2, y2) {
  pen.beginPath();
  pen.moveTo(x1, y1);
  pen.lineTo(x2, y2);
  pen.stroke();
}

function drawMessage(all, message, sent, arrived) {
  const { pen, x, colours } = all;
  const wasLost = isLost(message);
  const [x1, y1, y2] = [x.get(message.from), y(sent), y(arrived)];
  const x2 = wasLost ? x1 + (x.get(message.to) - x1) * 0.4 : x.get(message.to);
  pen.strokeStyle = pen.fillStyle = wasLost ? colours.wrong : colours[data.classes[message.kind]];
  pen.lineWidth = isMarked(message) ? 3 : 1.2;
  pen.globalAlpha = all.isFollowing && !isMarked(message) ? 0.45 : 1;
  pen.setLineDash(wasLost || message.sent === null ? [5, 4] : []);
  line(pen, x1, y1, x2, y2);
  pen.setLineDash([]);
  if (wasLost) sign(pen, "✖", x2, y2);
  else arrowHead(pen, x1, y1, x2, y2);
  all.hits.push({ item: message, x1, y1, x2, y2 });
  pen.globalAlpha = 1;
  const [node, at] = wasLost ? [message.from, y1] : [message.to, y2];
  const rank = isMarked(message) ? RANKS.marked : RANKS.message;
  all.labels.push({ node, at, text: describe(message), ink: colours.faint, rank });
}

function arrowHead(pen, x1, y1, x2, y2) {
  const angle = Math.atan2(y2 - y1, x2 - x1);
  pen.beginPath();
  pen.moveTo(x2, y2);
  for (const side of [-0.4, 0.4]) pen.lineTo(x2 - 9 * Math.cos(angle + side), y2 - 9 * Math.sin(angle + side));
  pen.fill();
}

function sign(pen, text, x, y) {
  pen.textAlign = "center";
  pen.fillText(text, x, y);
  pen.textAlign = "left";
}

function drawEvent(all, event) {
  const { pen, x, colours } = all;
  const [node, at] = [event.node ?? [...x.keys()][0], y(event.place)];
  if (node === undefined) return;
  const place = x.get(node);
  const inks = { panic: "wrong", down: "wrong", mark: "mark", commit: "commit", fault: "cut" };
  const ink = colours[inks[event.kind] ?? "ink"];
  pen.fillStyle = ink;
  if (SIGNS[event.kind]) sign(pen, SIGNS[event.kind], place, at);
  else if (event.kind === "commit") pen.fillRect(place - 4, at - 4, 8, 8);
  else dot(pen, place, at);
  all.hits.push({ item: event, x1: place - 6, y1: at, x2: place + 60, y2: at });
  const isFault = ["panic", "down", "up", "fault"].includes(event.kind);
  const rank = isMarked(event) ? RANKS.marked : isFault ? RANKS.fault : RANKS.event;
  all.labels.push({ node, at, text: event.node === null ? `the world: ${event.text}` : event.text, ink, rank });
}

function dot(pen, x, y) {
  pen.beginPath();
  pen.arc(x, y, 3.5, 0, 7);
  pen.fill();
}

// The text of a finding, across all lanes.
function drawFinding({ pen, width, colours, hits }, finding) {
  const at = y(finding.place);
  const text = shortened(pen, `✖ ${finding.code}: ${finding.text}`, width - AXIS - 2 * MARGIN);
  pen.fillStyle = colours.wrong;
  pen.fillRect(AXIS, at - 9, width, 18);
  pen.fillStyle = colours.paper;
  pen.fillText(text, AXIS + MARGIN, at);
  hits.push({ item: finding, x1: AXIS, y1: at, x2: width, y2: at });
}

// Writes the texts next to the lanes, on top of the arrows. A text with `until` may move down to a free place.
function drawLabels({ pen, x, step, height, colours, labels }) {
  const taken = new Map([...x.keys()].map((node) => [node, []]));
  pen.strokeStyle = colours.paper;
  pen.lineWidth = 4;
  pen.lineJoin = "round";
  for (let { node, at, until = at, text, ink, rank } of labels.sort((one, other) => one.rank - other.rank)) {
    const isTaken = () => taken.get(node).some((other) => Math.abs(other - at) < LINE);
    while (at <= until && isTaken()) at += 2;
    if (at > until || at < HEAD || at > height) continue;
    taken.get(node).push(at);
    const [short, left] = [shortened(pen, text, step - 26), x.get(node) + 12];
    pen.fillStyle = colours.focus;
    if (rank === RANKS.marked) pen.fillRect(left - 2, at - LINE / 2, pen.measureText(short).width + 4, LINE);
    else pen.strokeText(short, left, at);
    pen.fillStyle = rank === RANKS.marked ? colours.ink : ink;
    pen.fillText(short, left, at);
  }
}

function shortened(pen, text, width) {
  if (pen.measureText(text).width <= width) return text;
  let [low, high] = [0, text.length];
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    if (pen.measureText(`${text.slice(0, middle)}…`).width <= width) low = middle;
    else high = middle - 1;
  }
  return `${text.slice(0, low)}…`;
}

function drawAxis({ pen, width, height, x, colours }) {
  pen.fillStyle = colours.paper;
  pen.fillRect(0, 0, width, HEAD);
  pen.fillRect(0, 0, AXIS - 8, height);
  pen.fillStyle = colours.faint;
  for (let at = HEAD + 9, before = ""; at < height; at += 36) {
    const time = seconds(timeOf(view.top + (at - HEAD) / view.row));
    if (time !== before) pen.fillText(time, 8, at);
    before = time;
  }
  pen.fillText("seconds", 8, HEAD / 2);
  pen.fillStyle = colours.ink;
  pen.font = `bold ${FONT}`;
  for (const [node, at] of x) pen.fillText(name(node), at - 6, HEAD / 2);
  pen.font = FONT;
  pen.strokeStyle = colours.edge;
  pen.lineWidth = 1;
  line(pen, 0, HEAD, width, HEAD);
}

// An overview of the whole page: the findings, the nodes that were down, and the visible part.
function drawOverview(visible) {
  const { pen, width, height } = prepared(overview);
  const at = (place) => (place / shown.length) * height;
  const strokes = { down: "lane", panic: "wrong", fault: "cut", mark: "mark", finding: "wrong" };
  for (const event of shown.events) {
    if (!strokes[event.kind]) continue;
    pen.fillStyle = colour(strokes[event.kind]);
    const isWide = event.kind === "finding";
    pen.fillRect(isWide ? 0 : 8, at(event.place), isWide ? width : width - 16, isWide ? 3 : 1);
  }
  pen.strokeStyle = colour("accent");
  pen.lineWidth = 2;
  pen.strokeRect(1, at(view.top), width - 2, Math.max(at(visible / view.row), 5));
}
