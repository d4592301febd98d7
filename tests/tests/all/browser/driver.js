// Uses the controls of the page as a reader does, and records what the page draws. It calls no function of the page.
// At the end, it replaces the document by its report.
(() => {
  const observed = { errors: [], pictures: {} };
  addEventListener("error", (event) => observed.errors.push(`${event.message}, line ${event.lineno}`));
  addEventListener("securitypolicyviolation", (event) => observed.errors.push(`blocked: ${event.blockedURI}`));

  // The driver runs the frames itself, so that no step depends on real time.
  const frames = new Set();
  window.requestAnimationFrame = (frame) => frames.add(frame);

  // The names of the colours in the style sheet, by their values as a canvas reports them.
  const colours = new Map();
  function readColours() {
    const pen = document.createElement("canvas").getContext("2d");
    for (const name of ["lane", "consensus", "calls", "down", "cut", "commit", "wrong"]) {
      pen.fillStyle = getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);
      colours.set(pen.fillStyle, name);
    }
  }

  let picture = null;
  function watch(method, note) {
    const original = CanvasRenderingContext2D.prototype[method];
    CanvasRenderingContext2D.prototype[method] = function (...values) {
      if (this.canvas.id === "picture") note(this, ...values);
      return original.apply(this, values);
    };
  }
  function count(counts, style) {
    const name = colours.get(style) ?? "other";
    counts[name] = (counts[name] ?? 0) + 1;
  }
  watch("clearRect", () => (picture = { texts: [], lines: {}, areas: {} }));
  watch("fillText", (_, text) => picture.texts.push(text));
  watch("stroke", (pen) => count(picture.lines, pen.strokeStyle));
  watch("fillRect", (pen) => count(picture.areas, pen.fillStyle));

  function redPixels() {
    const canvas = document.getElementById("picture");
    const { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
    const [hex] = [...colours].find(([, name]) => name === "wrong");
    const red = parseInt(hex.slice(1), 16);
    let pixels = 0;
    for (let at = 0; at < data.length; at += 4) pixels += ((data[at] << 16) | (data[at + 1] << 8) | data[at + 2]) === red;
    return pixels;
  }

  function record(step) {
    const due = [...frames];
    frames.clear();
    for (const frame of due) frame();
    observed.pictures[step] = { ...picture, red_pixels: redPixels() };
  }

  function press(key, times = 1) {
    for (let time = 0; time < times; time++) document.body.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true }));
  }

  function click(selector, text) {
    const found = [...document.querySelectorAll(selector)].find((element) => element.textContent.includes(text));
    if (!found) throw new Error(`no ${selector} has the text "${text}"`);
    found.click();
  }

  // Finds the next event with a text, and then shows all events alike again.
  function find(text) {
    const field = document.getElementById("text");
    field.value = text;
    field.dispatchEvent(new Event("input"));
    press("n");
    press("Escape");
  }

  // Records the diagram while these switches are changed.
  function recordWith(step, ...switches) {
    for (const text of switches) click("header label", text);
    record(step);
    for (const text of switches) click("header label", text);
  }

  function drive() {
    readColours();
    record("open");
    click("#plan li", "crash n1");
    record("crash");
    click("#plan li", "partition");
    record("cut");
    click("#plan li", "crash n1");
    press("PageUp", 5);
    find(", entry ");
    record("commit");
    press("+", 4);
    record("zoom in");
    press("-", 12);
    record("zoom out");
    recordWith("no commits", "commits");
    recordWith("no consensus", "consensus");
    recordWith("no n1", "n1");
    recordWith("true time", "true time");
    recordWith("no nodes", "n0", "n1", "n2");
  }

  addEventListener("load", () => {
    try {
      drive();
    } catch (error) {
      observed.errors.push(error.stack);
    }
    const report = Object.assign(document.createElement("script"), { type: "application/json", id: "observed" });
    report.textContent = JSON.stringify(observed).replaceAll("<", "\\u003c");
    document.documentElement.replaceChildren(report);
  });
})();
