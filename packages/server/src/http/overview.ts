/** The data of a node's web page. `GET /v1/overview` streams the overview, and each change of it, as server-sent events. */
import { QuipuError } from "@quipu/core";
import type { Overview } from "@quipu/page";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import type { Point } from "../page/curve.ts";
import type { Day } from "../page/day.ts";
import type { Overviews } from "../page/overviews.ts";
import type { Users } from "../users/users.ts";
import type { HttpApplication } from "./application.ts";
import { counterName } from "./counter-commands.ts";
import { readCounter } from "./counters.ts";
import { sendEvents, streamSchema, type StreamServices } from "./event-stream.ts";
import { presentUser, userOf } from "./request-user.ts";
import { database, keyParameters, type Route, route } from "./route.ts";

/** A stream gets something at each tick of the overviews, so that the page soon notices a node that hangs. */
const heartbeat = ":\n\n";
/** Only a tick that is very late leaves a pause of this length. */
const heartbeatMs = 5_000;

/** The steps for finding the sections of one page that have changed. */
const takeSteps = 2_500;

const sectionNames = [
  "user",
  "health",
  "cluster",
  "backup",
  "counters",
  "holds",
  "transactions",
  "day",
] as const satisfies readonly (keyof Overview)[];

const query = z.strictObject({
  only: z.enum(sectionNames).optional().describe("Only this section"),
  counter: z.string().min(1).optional().describe("Also send an event when this counter or its held amount changes"),
  database,
});

const stream = streamSchema(
  "Server-sent events with JSON data: user, health, cluster, backup, counters, holds, transactions, day and counter. An end event closes the stream",
);

export interface OverviewOptions extends StreamServices {
  readonly overviews: Overviews;
  readonly users: Users;
}

export function registerOverview(
  application: HttpApplication,
  { overviews, users, ...services }: OverviewOptions,
): void {
  application.route({
    method: "GET",
    url: "/v1/overview",
    // A HEAD request would never close its reader.
    exposeHeadRoute: false,
    schema: {
      summary: "Stream the dashboard's data: health, nodes, busy and low counters, and open holds",
      operationId: "watchOverview",
      tags: ["node"],
      querystring: query,
      response: { 200: stream, ...problems },
    },
    handler: (request, reply) => {
      const { only, counter } = request.query;
      const reader = overviews.open(
        userOf(request),
        counter === undefined ? undefined : counterName(request.query.database, counter),
      );
      let hasTicked = false;
      const wake = sendEvents(reply, services, {
        owner: userOf(request).owner,
        takeSteps,
        take() {
          if (reader.endedBecause !== undefined) throw reader.endedBecause;
          // Look up the user each time, because rights can change while the page is open.
          const news = reader.take(presentUser(request, users)).filter(([name]) => only === undefined || name === only);
          const sign = hasTicked ? heartbeat : undefined;
          hasTicked = false;
          return news.length === 0 ? sign : news.map(([name, text]) => `event: ${name}\ndata: ${text}\n\n`).join("");
        },
        heartbeat: () => heartbeat,
        heartbeatMs,
        close: () => reader.close(),
      });
      reader.onNews = () => {
        hasTicked = true;
        wake();
      };
    },
  });
  application.addHook("preClose", (done) => {
    overviews.close(new QuipuError("SHUTTING_DOWN", "the server is stopping; open the dashboard on another node"));
    done();
  });
}

// `GET /v1/overview/day` and `GET /v1/counters/{key}/curve`: the node's data of the last day, for charts.

const points = (figures: string): z.ZodType<readonly (readonly (number | null)[])[]> =>
  z
    .array(z.array(z.number().nullable()))
    .describe(
      `Oldest first: Unix milliseconds, ${figures}. Every 10 s for the last half hour, and every 4 min before that`,
    );

const counterCurve = z.object({
  points: points("the value, rounded"),
  sinceMs: z.number().describe("The earliest time with known values, in Unix milliseconds"),
  isReading: z.boolean().describe("The node is loading earlier values from the archive; request again for all points"),
});

const after = z.coerce.number().int().min(0).default(0).describe("Only points after this time, in Unix milliseconds");

const later = (all: readonly Point[], afterMs: number): readonly Point[] => all.filter(([atMs]) => atMs > afterMs);

export function dayRoute(day: Day): Route {
  return route({
    method: "GET",
    url: "/v1/overview/day",
    operationId: "getDay",
    summary: "Read the last day's load, as seen by this node",
    querystring: z.strictObject({ after }),
    reply: z.object({
      points: points(
        "the cluster's commands per second, then for this node: mean write stages in ms (queue, commit, apply, reply), rejections and other errors per second, and p50 and p99 durable write latency in ms (null without writes)",
      ),
    }),
    handle: ({ query }) => ({ points: later(day.load.points, query.after) }),
  });
}

export function curveRoute(day: Day): Route {
  return route({
    method: "GET",
    url: "/v1/counters/:key/curve",
    operationId: "getCounterCurve",
    summary:
      "Read a counter's values for the last day. Without an archive, recording starts at the first request, or earlier for busy and low counters",
    params: keyParameters,
    querystring: z.strictObject({ database, after }),
    reply: counterCurve,
    async handle({ params, query, handler }) {
      const name = counterName(query.database, params.key);
      // Rejects if the counter does not exist, or is not an integer.
      await readCounter(handler, name);
      const curve = day.counters.curveOf(name);
      return { ...curve, points: later(curve.points, query.after) };
    },
  });
}
