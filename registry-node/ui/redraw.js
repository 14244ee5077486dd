// Decides when the page is drawn. Input draws at once, and new data at a limited rate.

/** The shortest time between two draws for new data. It bounds the cost of any rate of changes. */
const INTERVAL_MS = 200;

let draw = () => {};
let drawnAt = 0;
let timer = 0;

/**
 * Sets the function that draws the page, and calls it.
 * @param {() => void} page
 */
export function startDrawing(page) {
  draw = page;
  redraw();
  // Ages and durations change without new data.
  setInterval(() => document.hidden || redrawSoon(), 1000);
}

export function redraw() {
  clearTimeout(timer);
  timer = 0;
  draw();
  drawnAt = performance.now();
}

export function redrawSoon() {
  timer ||= setTimeout(redraw, drawnAt + INTERVAL_MS - performance.now());
}
