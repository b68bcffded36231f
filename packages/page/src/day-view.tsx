/** Charts of the last day: the load, errors, the latency of writes, and the cluster's events. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { Chart } from "./chart.tsx";
import { clock } from "./format.ts";
import type { DaySection } from "./overview.ts";
import { Section } from "./parts.tsx";
import { joinPoints, type Point, readAfter } from "./points.ts";
import { ask } from "./server.ts";

/** The points of a chart. Only `GET /v1/counters/{key}/curve` answers with the other members. */
interface Curve {
  readonly points: readonly Point[];
  /** The time from which the node knows the values. */
  readonly sinceMs?: number;
  /** True while the node reads earlier values from the archive. */
  readonly isReading?: boolean;
}

const readingMs = 1_000;

/**
 * Loads all points of a chart, and then the new ones whenever `news` changes. `path` ends in `?after=`. While the node
 * reads the archive, it reloads all points, because earlier ones will appear.
 */
export function useCurve(path: string, news: unknown): Curve {
  const [curve, setCurve] = useState<Curve>({ points: [] });
  const [attempt, setAttempt] = useState(0);
  useEffect(() => {
    const afterMs = curve.isReading === true ? 0 : readAfter(curve.points);
    // On a failure there is no chart. The overview reports if the node does not answer.
    ask<Curve>("GET", `${path}${afterMs}`).then(
      (found) => setCurve((present) => ({ ...found, points: joinPoints(present.points, found.points, afterMs) })),
      () => undefined,
    );
  }, [path, news, attempt]);
  useEffect(() => {
    if (curve.isReading !== true) return undefined;
    const timer = window.setTimeout(() => setAttempt((count) => count + 1), readingMs);
    return () => window.clearTimeout(timer);
  }, [curve]);
  return curve;
}

const eventsShown = 6;
const stages = ["wait", "disk and network", "apply", "reply"] as const;
const spansMs = { "5 min": 300_000, "30 min": 1_800_000, "6 h": 21_600_000, "24 h": Infinity } as const;

interface DayProps {
  readonly day: DaySection;
  /** If true, it shows only the load and the latency, without events. */
  readonly isBrief?: boolean;
}

export function Day({ day: { lastAtMs, events }, isBrief = false }: DayProps): JSX.Element | null {
  const { points } = useCurve("/v1/overview/day?after=", lastAtMs);
  const [spanMs, setSpan] = useState(Infinity);
  const recent = points.filter(([atMs]) => (atMs ?? 0) >= (lastAtMs ?? 0) - spanMs);
  const chart = (names: readonly string[], column: number, unit = ""): JSX.Element => (
    <Chart
      {...{ names, unit }}
      events={isBrief ? [] : events}
      points={recent.map((point) => [point[0] ?? 0, ...point.slice(column)])}
    />
  );
  const isShown = points.length > 1;
  const latency = (
    <Section title="Write latency" note="time to durable, on this node">
      {chart(["p50", "p99"], 7, " ms")}
    </Section>
  );
  if (isBrief) {
    if (!isShown) return null;
    return (
      <>
        <Section title="Commands per second" note="across the cluster">
          {chart(["commands"], 1)}
        </Section>
        {latency}
      </>
    );
  }
  if (!isShown && events.length === 0) return null;
  return (
    <>
      <div class="choices wide" role="group" aria-label="Chart time range">
        {Object.entries(spansMs).map(([name, ms]) => (
          <button key={name} type="button" aria-pressed={ms === spanMs} onClick={() => setSpan(ms)}>
            {name}
          </button>
        ))}
      </div>
      <Section title="Commands per second" note="across the cluster">
        {isShown && chart(["commands"], 1)}
        {events.length > 0 && (
          <ol class="events" aria-label="Events">
            {events.slice(0, eventsShown).map(({ atMs, text }) => (
              <li key={`${atMs}${text}`}>
                <time>{clock(atMs)}</time> {text}
              </li>
            ))}
          </ol>
        )}
      </Section>
      {isShown && (
        <>
          <Section title="Rejections and errors per second" note="on this node">
            {chart(["rejections and errors"], 6)}
          </Section>
          {latency}
          <Section title="Write stages" note="averages, on this node">
            {chart(stages, 2, " ms")}
          </Section>
        </>
      )}
    </>
  );
}
