/** `GET /v1/overview/day` and `GET /v1/counters/{key}/curve`: the node's data of the last day, for charts. */
import { readNow, type RequestHandler } from "@quipu/shard";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import type { Point } from "../page/curve.ts";
import type { Day } from "../page/day.ts";
import type { HttpApplication } from "./application.ts";
import { counterName, describeCounter } from "./counter-commands.ts";
import { handlerOf } from "./request-user.ts";
import { database, keyParameters } from "./schemas.ts";

const points = (figures: string): z.ZodType<readonly (readonly (number | null)[])[]> =>
  z
    .array(z.array(z.number().nullable()))
    .describe(`The oldest first: ms since 1970, ${figures}. Every 10 s in the last half hour, every 4 min before`);

const counterCurve = z.object({
  points: points("the value, rounded"),
  sinceMs: z.number().describe("The node knows the values from then on, in ms since 1970"),
  isReading: z.boolean().describe("The node reads earlier values from the archive: ask again for all points"),
});

const after = z.coerce.number().int().min(0).default(0).describe("Only points after this time, in ms since 1970");

const later = (all: readonly Point[], afterMs: number): readonly Point[] => all.filter(([atMs]) => atMs > afterMs);

export function registerDay(application: HttpApplication, replica: RequestHandler, day: Day): void {
  application.route({
    method: "GET",
    url: "/v1/overview/day",
    schema: {
      summary: "The load of the last day, as this node has seen it",
      operationId: "getDay",
      tags: ["node"],
      querystring: z.strictObject({ after }),
      response: {
        200: z.object({
          points: points(
            "commands per second of the cluster, and means of a write on this node in ms: queue, commit, apply, reply (null: nothing was written)",
          ),
        }),
        ...problems,
      },
    },
    handler: ({ query }) => ({ points: later(day.load.points, query.after) }),
  });
  application.route({
    method: "GET",
    url: "/v1/counters/:key/curve",
    schema: {
      summary:
        "The values of a counter in the last day: from the archive, or else from the first such request on, and of busy and scarce counters before",
      operationId: "getCounterCurve",
      tags: ["counters"],
      params: keyParameters,
      querystring: z.strictObject({ database, after }),
      response: { 200: counterCurve, ...problems },
    },
    handler: async (request) => {
      const { database: number } = request.query;
      const name = counterName(number, request.params.key);
      const { key } = name;
      const answer = await readNow(handlerOf(request, replica), { type: "describe", database: number, key });
      // Throws if the counter does not exist, or is not an integer.
      describeCounter(name, answer.outcome, answer);
      const curve = day.counters.curveOf({ database: number, key });
      return { ...curve, points: later(curve.points, request.query.after) };
    },
  });
}
