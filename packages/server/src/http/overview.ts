/** `GET /v1/overview`: streams the overview of a node's web page, and each change of it, as server-sent events. */
import type { Readable } from "node:stream";
import { type Clock, QuipuError } from "@quipu/core";
import type { Overview } from "@quipu/page";
import { z } from "zod";
import { problemOf, problems } from "../clients/http-problem.ts";
import type { OverviewReader, Overviews } from "../page/overviews.ts";
import type { Users } from "../users/users.ts";
import type { HttpApplication } from "./application.ts";
import { counterName } from "./counter-commands.ts";
import { eventHeaders, eventStream } from "./event-stream.ts";
import { presentUser, userOf } from "./request-user.ts";
import { database } from "./schemas.ts";
import { Wake } from "./wake.ts";

/** The interval of heartbeats on an idle stream, so that the page notices when the node is gone. */
const heartbeatMs = 5_000;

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
  counter: z.string().min(1).optional().describe("Also an event when this counter, or what is held of it, has changed"),
  database,
});

const stream = {
  description:
    "Server-sent events: user, health, cluster, backup, counters, holds, transactions, day, counter; each with a JSON document. end: the stream ends",
  // The document describes the body as a string, but the handler streams it.
  content: { "text/event-stream": { schema: z.string() as unknown as z.ZodType<Readable> } },
};

export interface OverviewOptions {
  readonly overviews: Overviews;
  readonly users: Users;
  readonly clock: Pick<Clock, "setTimer">;
}

export function registerOverview(application: HttpApplication, { overviews, users, clock }: OverviewOptions): void {
  application.route({
    method: "GET",
    url: "/v1/overview",
    schema: {
      summary: "Watch the node as its page shows it: health, nodes, busy and scarce counters, open holds",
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
      const wake = new Wake(clock);
      reader.onNews = () => wake.wake();
      const take: Take = () => {
        const news = reader.take(presentUser(request, users));
        return only === undefined ? news : news.filter(([name]) => name === only);
      };
      const body = eventStream(textOf(reader, wake, take), () => {
        reader.close();
        wake.close();
      });
      void reply.headers(eventHeaders).send(body);
    },
  });
  application.addHook("preClose", (done) => {
    overviews.close(new QuipuError("SHUTTING_DOWN", "the server is stopping; open the page of another node"));
    done();
  });
}

/** Returns the new sections. It looks up the user each time, because rights can change while the page is open. */
type Take = () => ReturnType<OverviewReader["take"]>;

async function* textOf(reader: OverviewReader, wake: Wake, take: Take): AsyncGenerator<string, void> {
  while (!wake.isClosed) {
    try {
      if (reader.endedBecause !== undefined) throw reader.endedBecause;
      const news = take();
      if (news.length > 0) yield news.map(([name, text]) => `event: ${name}\ndata: ${text}\n\n`).join("");
      else if (!(await wake.next(heartbeatMs))) yield ":\n\n";
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      return yield `event: end\ndata: ${JSON.stringify(problemOf(error))}\n\n`;
    }
  }
}
