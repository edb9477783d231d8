/**
 * @file Schedules redraws. Every change of state calls `redraw`, and the whole page is drawn at most once per frame.
 */

let draw = () => {};
let isScheduled = false;

/**
 * Sets the function that draws the page.
 * @param {() => void} callback
 */
export function onRedraw(callback) {
  draw = callback;
}

export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    draw();
  });
}
