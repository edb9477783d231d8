/**
 * @file Arranges a directed acyclic graph in columns, from left to right.
 *
 * Each box is placed as far to the right as its successors permit. A link that skips columns reserves an empty lane in
 * each of them, so that it never passes behind a box.
 */

/** @typedef {{column: number, y: number, height: number, successors: Box[]}} Box */

const ROW_GAP = 22;

/**
 * @param {Map<number, number>} heights The height of each box, by id.
 * @param {{from: number, to: number}[]} links
 * @returns {{boxes: Record<number, Box>, lanes: Box[][], columns: number, height: number}} `lanes` is parallel to
 *   `links`.
 */
export function layOut(heights, links) {
  /** @type {Record<number, number>} */
  const depths = {};
  /**
   * Returns the length of the longest path to a sink.
   * @param {number} id
   * @returns {number}
   */
  const depth = (id) =>
    (depths[id] ??= Math.max(0, ...links.filter(({ from }) => from === id).map(({ to }) => depth(to) + 1)));
  const columns = Math.max(...[...heights.keys()].map(depth)) + 1;
  /** @type {Record<number, Box>} */
  const boxes = {};
  for (const [id, height] of heights) boxes[id] = { column: columns - 1 - depth(id), y: 0, height, successors: [] };
  const lanes = links.map(({ from, to }) => connect(boxes[from], boxes[to]));

  const all = [...Object.values(boxes), ...lanes.flat()];
  const byColumn = Array.from({ length: columns }, (_, column) => all.filter((box) => box.column === column));
  const height = Math.max(...byColumn.map(columnHeight));
  for (const column of byColumn.reverse()) {
    let y = (height - columnHeight(column)) / 2;
    // Following the order of the successors avoids most crossings.
    for (const box of column.sort((a, b) => meanSuccessorY(a) - meanSuccessorY(b))) {
      box.y = y;
      y += box.height + ROW_GAP;
    }
  }
  return { boxes, lanes, columns, height };
}

/**
 * Links two boxes and returns the lanes between them.
 * @param {Box} from
 * @param {Box} to
 */
function connect(from, to) {
  /** @type {Box[]} */
  const lanes = [];
  for (let column = to.column - 1; column > from.column; column--) {
    lanes.unshift({ column, y: 0, height: 0, successors: [lanes[0] ?? to] });
  }
  from.successors.push(lanes[0] ?? to);
  return lanes;
}

/** @param {Box[]} column */
function columnHeight(column) {
  return column.reduce((sum, box) => sum + box.height + ROW_GAP, -ROW_GAP);
}

/** @param {Box} box */
function meanSuccessorY({ successors }) {
  return successors.reduce((sum, { y }) => sum + y / successors.length, 0);
}
