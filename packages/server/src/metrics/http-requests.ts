/** Counts and times HTTP requests by route. The metrics of prom-client would hash their labels for each request. */
import { DurationHistogram } from "@quipu/core";

const durationMsBuckets = [0.5, 1, 2, 5, 10, 25, 50, 100, 500, 2_000, 10_000];

type Labels = Readonly<Record<string, string>>;

interface RouteFigures {
  readonly method: string;
  readonly countsByStatus: Map<number, number>;
  readonly durations: DurationHistogram;
}

export class HttpRequests {
  /** It grows with the first request to each route. */
  readonly durations: (readonly [Labels, DurationHistogram])[] = [];
  readonly #routes = new Map<string, RouteFigures[]>();

  get counts(): readonly (readonly [Labels, number])[] {
    return [...this.#routes].flatMap(([route, methods]) =>
      methods.flatMap(({ method, countsByStatus }) =>
        [...countsByStatus].map(([status, count]) => [{ method, route, status: String(status) }, count] as const),
      ),
    );
  }

  observe(method: string, route: string, status: number, durationMs: number): void {
    const { countsByStatus, durations } =
      this.#routes.get(route)?.find((each) => each.method === method) ?? this.#add(method, route);
    countsByStatus.set(status, (countsByStatus.get(status) ?? 0) + 1);
    durations.observe(durationMs);
  }

  #add(method: string, route: string): RouteFigures {
    const figures = { method, countsByStatus: new Map(), durations: new DurationHistogram(durationMsBuckets) };
    this.#routes.set(route, [...(this.#routes.get(route) ?? []), figures]);
    this.durations.push([{ method, route }, figures.durations]);
    return figures;
  }
}
