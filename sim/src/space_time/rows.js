// Selects the visible arrows and events, and computes their vertical positions.
//
// Events of a cluster come in bursts: a thousand in a millisecond, then none. So each event has its own row, and the
// time is written next to the rows. In the mode "true time", distances are proportional to time instead.

const data = JSON.parse(document.getElementById("data").textContent);

const KINDS = {
  call: "calls", note: "actors", commit: "commits", mark: "marks", fault: "faults", link: "connections",
  network: "losses", disk: "disks",
};

// The height of an arrow's start, in rows. It has no text, so it needs less room than the arrow's end.
const SENT_ROWS = 0.4;

// In true time, the number of microseconds per row.
const MICROS_PER_ROW = 100;

const chosen = {
  classes: new Set(data.classes.keys()),
  kinds: new Set(["call", "note", "commit", "mark", "fault"]),
  nodes: new Set(Array.from({ length: data.nodes }, (_, node) => node)),
  text: "",
  trueTime: false,
};
// Gossip is frequent, and interesting only if the nodes did not find each other.
if (data.verdict !== "liveness") chosen.classes.delete(data.classes.indexOf("gossip"));

const messages = data.messages.map(([sent, arrived, from, to, kind, bytes]) => ({ sent, arrived, from, to, kind, bytes }));
const events = data.events.map(([at, node, kind, text]) => ({ at, node, kind, text }));
const spans = data.spans.map(([kind, node, from, until, whom]) => ({ kind, node, from, until, whom }));
const findings = data.findings.map((finding) => ({ ...finding, kind: "finding" }));
// Findings after the end of the diagram have no position in it.
const shownFindings = findings.filter((finding) => finding.at <= data.until);

// The visible arrows and events, and all times with their positions.
let shown = { messages: [], events: [], times: [], places: [], length: 0 };

const seconds = (micros) => (micros / 1e6).toFixed(6);
const name = (node) => `n${node}`;

const isMessage = (item) => item.bytes !== undefined;
const isLost = (message) => message.arrived === null;
const arrivesLater = (message) => message.arrived > data.until;

function describe(item) {
  if (!isMessage(item)) return item.text;
  const size = `${item.bytes} B`;
  if (isLost(item)) return `${size} for ${name(item.to)}: no arrival`;
  if (item.sent === null) return `${size}, sent at an unknown time`;
  return `${size}, ${((item.arrived - item.sent) / 1000).toFixed(1)} ms`;
}

// Whether an item contains the search text as whole words: "call 39" does not match "call 397".
function isFound(item) {
  if (chosen.text === "") return false;
  const text = describe(item).toLowerCase();
  for (let at = text.indexOf(chosen.text); at >= 0; at = text.indexOf(chosen.text, at + 1)) {
    const isWhole = !/\d$/.test(chosen.text) || !/^\d/.test(text.slice(at + chosen.text.length));
    if (isWhole) return true;
  }
  return false;
}

function isShown(item) {
  if (item.kind === "finding") return true;
  if (isMessage(item)) {
    return chosen.classes.has(item.kind) && chosen.nodes.has(item.from) && chosen.nodes.has(item.to);
  }
  const always = item.kind === "panic" || item.kind === "down" || item.kind === "up";
  return (always || chosen.kinds.has(item.kind)) && (item.node === null || chosen.nodes.has(item.node));
}

// Computes the position of every visible item.
function arrange() {
  const anchors = [];
  const seen = { messages: messages.filter(isShown), events: events.concat(shownFindings).filter(isShown) };
  for (const item of seen.events) anchors.push({ at: item.at, item, end: "place", rows: 1 });
  for (const item of seen.messages) {
    if (item.sent !== null) {
      const rows = isLost(item) ? 1 : SENT_ROWS;
      anchors.push({ at: Math.max(item.sent, data.from), item, end: "sentPlace", rows });
    }
    if (!isLost(item) && !arrivesLater(item)) anchors.push({ at: item.arrived, item, end: "arrivedPlace", rows: 1 });
  }
  anchors.sort((one, other) => one.at - other.at);
  const [times, places] = [[], []];
  let place = 0;
  for (const anchor of anchors) {
    place = chosen.trueTime ? (anchor.at - data.from) / MICROS_PER_ROW : place + anchor.rows;
    anchor.item[anchor.end] = place;
    times.push(anchor.at);
    places.push(place);
  }
  shown = { ...seen, times, places, length: place + 2 };
  for (const message of seen.messages.filter(arrivesLater)) message.arrivedPlace = shown.length + 3;
}

// The first position in a sorted list whose value is not less than the given one.
function lowerBound(list, value) {
  let [low, high] = [0, list.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (list[middle] < value) low = middle + 1;
    else high = middle;
  }
  return low;
}

// The position of a time, interpolated between the rows before and after it.
function placeOf(time) {
  if (chosen.trueTime) return (Math.min(time, data.until) - data.from) / MICROS_PER_ROW;
  const { times, places } = shown;
  const after = lowerBound(times, time);
  if (after === 0) return 0;
  if (after === times.length) return shown.length;
  const part = (time - times[after - 1]) / (times[after] - times[after - 1]);
  return places[after - 1] + part * (places[after] - places[after - 1]);
}

function timeOf(place) {
  if (chosen.trueTime) return Math.min(data.from + place * MICROS_PER_ROW, data.until);
  const { times, places } = shown;
  const after = lowerBound(places, place);
  return times[Math.min(after, times.length - 1)] ?? data.from;
}
