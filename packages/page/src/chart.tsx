/** A chart of the last day or less, with events as vertical lines. */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { clock, compact, integer } from "./format.ts";
import type { ClusterEvent } from "./overview.ts";
import type { Point } from "./points.ts";

export interface ChartProps {
  /** The names of the lines. */
  readonly names: readonly string[];
  readonly points: readonly Point[];
  readonly events?: readonly ClusterEvent[];
  readonly unit?: string;
  /** True if the legend shows whole numbers with all their digits. */
  readonly isInteger?: boolean;
}

const heightPx = 140;
/** The CSS custom properties with the colours of the lines, in order. The style sheet uses the same for the legend. */
const colours = ["--accent", "--warning", "--good", "--faint"] as const;

/** A unit takes no prefix: `1K ms` would be hard to read. */
function figure(value: number, unit: string): string {
  return unit === "" ? compact(value) : `${value.toLocaleString("en", { maximumSignificantDigits: 3 })}${unit}`;
}

/** True in dark mode. Renders again when the user switches between light and dark. */
function useScheme(): boolean {
  const query = "(prefers-color-scheme: dark)";
  const [isDark, setDark] = useState(matchMedia(query).matches);
  useEffect(() => {
    const list = matchMedia(query);
    const change = (): void => setDark(list.matches);
    list.addEventListener("change", change);
    return () => list.removeEventListener("change", change);
  }, []);
  return isDark;
}

export function Chart({ names, points, events = [], unit = "", isInteger = false }: ChartProps): JSX.Element {
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const shownEvents = useRef(events);
  shownEvents.current = events;
  const isDark = useScheme();
  /** The index of the point under the cursor. */
  const [pointed, setPointed] = useState<number | null>(null);
  const data = columnsOf(points, names.length);
  useEffect(() => {
    const element = container.current;
    if (element === null) return undefined;
    const made = new uPlot(
      optionsOf(element, names.length, { unit, isInteger }, () => shownEvents.current, setPointed),
      data,
      element,
    );
    plot.current = made;
    const observer = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height: heightPx }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      made.destroy();
    };
  }, [isDark, names.length]);
  useEffect(() => plot.current?.setData(data), [points, events, isDark]);
  const textOf = (point: Point | undefined, line: number): string => {
    const value = point?.[line + 1] ?? null;
    if (value === null) return "–";
    return isInteger ? integer(value.toFixed(0)) : figure(value, unit);
  };
  const last = points.at(-1);
  const shown = (pointed === null ? undefined : points[pointed]) ?? last;
  const summary = names.map((name, line) => `${name} ${textOf(last, line)}`).join(", ");
  return (
    <>
      <div ref={container} class="chart" role="img" aria-label={`Chart; last: ${summary}`} />
      <ul class="legend" aria-hidden>
        <li>{clock(shown?.[0] ?? 0)}</li>
        {names.map((name, line) => (
          <li key={name}>
            <i class={`line-${line}`} /> {name} {textOf(shown, line)}
          </li>
        ))}
      </ul>
    </>
  );
}

function columnsOf(points: readonly Point[], lines: number): uPlot.AlignedData {
  const times = points.map(([atMs]) => (atMs ?? 0) / 1_000);
  return [times, ...Array.from({ length: lines }, (_, line) => points.map((point) => point[line + 1] ?? null))];
}

/** Returns the indexes of isolated points, which no line segment would show. */
function alone(plot: uPlot, line: number): number[] {
  const column = plot.data[line] ?? [];
  const isThere = (index: number): boolean => (column[index] ?? null) !== null;
  return Array.from(column, (_, index) => index).filter(
    (index) => isThere(index) && !isThere(index - 1) && !isThere(index + 1),
  );
}

function optionsOf(
  element: HTMLElement,
  lines: number,
  { unit, isInteger }: Required<Pick<ChartProps, "unit" | "isInteger">>,
  eventsNow: () => readonly ClusterEvent[],
  onPointed: (index: number | null) => void,
): uPlot.Options {
  const style = getComputedStyle(element);
  // The properties contain light-dark(), so resolve each through the computed colour of an element.
  const colour = (name: string): string => {
    element.style.color = `var(${name})`;
    const found = style.color;
    element.style.color = "";
    return found;
  };
  const [faint, line, bad] = [colour("--faint"), colour("--line"), colour("--bad")];
  const axis = { stroke: faint, font: `12px ${style.fontFamily}`, ticks: { show: false } } as const;
  return {
    width: element.clientWidth,
    height: heightPx,
    // Leave room for half of the last time label, which extends beyond the chart.
    padding: [null, 26, null, null],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    scales: {
      // An event may be newer than the last point.
      x: { range: (_plot, first, last) => [first, Math.max(last, (eventsNow()[0]?.atMs ?? 0) / 1_000)] },
      y: { range: (_plot, low, high) => [Math.min(0, low), high > 0 ? high * 1.1 : 1] },
    },
    series: [
      {},
      ...Array.from({ length: lines }, (_, index) => {
        const stroke = colour(colours[index % colours.length] as string);
        return { stroke, width: 1.5, points: { show: false, filter: alone, size: 4, fill: stroke } };
      }),
    ],
    axes: [
      {
        ...axis,
        grid: { show: false },
        // Room for one line of text; the default has room for two.
        size: 30,
        space: 70,
        values: (_plot, ticks, _axis, _space, step) => ticks.map((atSeconds) => timeText(atSeconds, step)),
      },
      {
        ...axis,
        grid: { stroke: line, width: 1 },
        size: 46 + 8 * unit.length,
        values: (_plot, ticks) => ticks.map((tick) => (isInteger && tick % 1 !== 0 ? "" : figure(tick, unit))),
      },
    ],
    hooks: {
      draw: [(plot) => drawEvents(plot, eventsNow(), bad)],
      setCursor: [(plot) => onPointed(plot.cursor.idx ?? null)],
    },
  };
}

function timeText(atSeconds: number, stepSeconds: number): string {
  return clock(atSeconds * 1_000).slice(0, stepSeconds < 60 ? 8 : 5);
}

function drawEvents(plot: uPlot, events: readonly ClusterEvent[], stroke: string): void {
  const { ctx, bbox } = plot;
  const { min = 0, max = 0 } = plot.scales["x"] ?? {};
  ctx.save();
  ctx.strokeStyle = stroke;
  ctx.lineWidth = 1;
  ctx.setLineDash([3, 3]);
  for (const { atMs } of events) {
    if (atMs / 1_000 < min || atMs / 1_000 > max) continue;
    const x = Math.round(plot.valToPos(atMs / 1_000, "x", true)) + 0.5;
    ctx.beginPath();
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();
  }
  ctx.restore();
}
