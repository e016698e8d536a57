// Draws a line chart over the recent past as inline SVG.

/**
 * @typedef {object} Point The mean over an interval.
 * @property {number} from The start, in seconds before the newest sample.
 * @property {number} to The end, in seconds before the newest sample.
 * @property {number | null} value `null` leaves a gap.
 *
 * @typedef {object} Chart
 * @property {string} unit The label of the vertical axis.
 * @property {{name: string, points: Point[]}[]} series The first one is filled.
 * @property {number} width In pixels.
 * @property {(age: number) => string} moment The label of the time axis at `age` seconds before its end.
 * @property {number} [max] The top of the vertical axis, if it is fixed.
 */

const HEIGHT = 170;
const MARGIN = { left: 54, right: 28, top: 8, bottom: 20 };
const TIME_STEPS = [15, 30, 60, 120, 300, 600];
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/**
 * @param {Chart} chart
 * @returns {SVGElement}
 */
export function drawChart({ unit, series, width, moment, max = 1 }) {
  const points = series.flatMap((line) => line.points);
  const values = points.map((point) => point.value ?? 0);
  const ticks = valueTicks(Math.min(0, ...values), Math.max(max, ...values));
  const [low, high] = [ticks[0], ticks[ticks.length - 1]];
  const span = Math.max(60, ...points.map((point) => point.from));
  const [right, bottom] = [width - MARGIN.right, HEIGHT - MARGIN.bottom];
  const x = (/** @type {number} */ age) => right - (age / span) * (right - MARGIN.left);
  const y = (/** @type {number} */ value) => bottom - ((value - low) / (high - low)) * (bottom - MARGIN.top);

  const label = `${series.map((line) => line.name).join(", ")} over time, in ${unit}`;
  const svg = shape("svg", { viewBox: `0 0 ${width} ${HEIGHT}`, role: "img", "aria-label": label });
  svg.append(shape("text", { transform: `translate(10 ${y((low + high) / 2)}) rotate(-90)`, "text-anchor": "middle" }, unit));
  for (const tick of ticks) {
    svg.append(shape("line", { class: "grid", x1: MARGIN.left, x2: right, y1: y(tick), y2: y(tick) }));
    svg.append(shape("text", { x: MARGIN.left - 6, y: y(tick) + 4, "text-anchor": "end" }, compact.format(tick)));
  }
  const step = TIME_STEPS.find((step) => span / step <= width / 85) ?? span;
  for (let age = 0; age <= span; age += step) {
    svg.append(shape("text", { x: x(age), y: HEIGHT - 4, "text-anchor": "middle" }, moment(age)));
  }
  series.forEach(({ points }, index) => {
    for (const run of runs(points)) {
      const [first, last] = [run[0], run[run.length - 1]];
      const middle = run.map((point) => `${x((point.from + point.to) / 2)} ${y(point.value)}`);
      const path = `M${x(first.from)} ${y(first.value)}L${middle.join("L")}H${x(last.to)}`;
      if (index === 0) svg.append(shape("path", { class: "area series-0", d: `${path}V${y(0)}H${x(first.from)}Z` }));
      svg.append(shape("path", { class: `line series-${index}`, d: path }));
    }
  });
  return svg;
}

/**
 * Round values that cover a range.
 * @param {number} low
 * @param {number} high Greater than `low`.
 * @returns {number[]}
 */
function valueTicks(low, high) {
  const least = (high - low) / 4;
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * ([1, 2, 2.5, 5].find((factor) => factor * power >= least) ?? 10);
  const first = Math.floor(low / step);
  return Array.from({ length: Math.ceil(high / step) - first + 1 }, (_, index) => (first + index) * step);
}

/**
 * Splits points at their gaps.
 * @param {Point[]} points
 * @returns {{from: number, to: number, value: number}[][]}
 */
function runs(points) {
  /** @type {{from: number, to: number, value: number}[][]} */
  const runs = [[]];
  for (const { from, to, value } of points) {
    if (value === null) runs.push([]);
    else runs[runs.length - 1].push({ from, to, value });
  }
  return runs.filter((run) => run.length > 0);
}

/**
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 * @param {string} [text]
 * @returns {SVGElement}
 */
function shape(tag, attributes, text = "") {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, String(value));
  node.textContent = text;
  return node;
}
