/** A line chart as SVG, for the documentation. Both axes are logarithmic, so what grows linearly is a straight line. */

export interface Line {
  readonly name: string;
  readonly colour: string;
  readonly dashes: string;
  readonly points: readonly (readonly [x: number, y: number])[];
}

export interface Axis {
  readonly title: string;
  /** The ticks in ascending order. The first and the last are the ends of the axis. */
  readonly ticks: readonly (readonly [value: number, label: string])[];
}

const width = 780;
const height = 440;
const left = 70;
const right = 250;
const top = 20;
const bottom = 50;

export function drawChart(xAxis: Axis, yAxis: Axis, lines: readonly Line[]): string {
  const x = scaleOf(xAxis, left, width - right);
  const y = scaleOf(yAxis, height - bottom, top);
  const end = width - right;
  const parts = [
    ...yAxis.ticks.flatMap(([value, label]) => [
      line(left, y(value), end, y(value), "#ddd", "none"),
      text(left - 8, y(value) + 4, "end", label),
    ]),
    ...xAxis.ticks.map(([value, label]) => text(x(value), height - bottom + 18, "middle", label)),
    text((left + end) / 2, height - 10, "middle", xAxis.title),
    `<g transform="translate(16 ${(height - bottom + top) / 2}) rotate(-90)">${text(0, 0, "middle", yAxis.title)}</g>`,
    ...lines.flatMap(({ name, colour, dashes, points }, index) => {
      const path = points.map(([atX, atY]) => `${x(atX)},${y(atY)}`).join(" ");
      const atY = top + 10 + 20 * index;
      return [
        `<polyline points="${path}" fill="none" ${stroke(colour, dashes)}/>`,
        line(end + 16, atY, end + 46, atY, colour, dashes),
        text(end + 52, atY + 4, "start", name),
      ];
    }),
  ];
  const style = 'font-family="sans-serif" font-size="12" fill="#222"';
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${height}" ${style}>`,
    `<rect width="${width}" height="${height}" fill="#fff"/>`,
    ...parts,
    "</svg>\n",
  ].join("\n");
}

/** Returns a function that maps values to coordinates between `from` and `to`. */
function scaleOf({ ticks }: Axis, from: number, to: number): (value: number) => number {
  const first = ticks[0]?.[0] ?? 1;
  const last = ticks.at(-1)?.[0] ?? 1;
  return (value) => Math.round(10 * (from + ((to - from) * Math.log(value / first)) / Math.log(last / first))) / 10;
}

function text(x: number, y: number, anchor: "start" | "middle" | "end", content: string): string {
  return `<text x="${x}" y="${y}" text-anchor="${anchor}">${content}</text>`;
}

function line(x1: number, y1: number, x2: number, y2: number, colour: string, dashes: string): string {
  return `<line x1="${x1}" y1="${y1}" x2="${x2}" y2="${y2}" ${stroke(colour, dashes)}/>`;
}

function stroke(colour: string, dashes: string): string {
  return `stroke="${colour}" stroke-width="2" stroke-dasharray="${dashes}"`;
}
