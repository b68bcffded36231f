/**
 * `GET /v1/events`: streams the changes of a counter, or of all counters with a prefix, as server-sent events
 * (docs/reference/http.md).
 */
import { type Clock, QuipuError } from "@quipu/core";
import { exactText } from "@quipu/protocol";
import { type KeyEvents, parsePositions, type ReadEvent } from "@quipu/shard";
import type { WatchedValue } from "@quipu/state";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import type { Users } from "../users/users.ts";
import type { HttpApplication } from "./application.ts";
import { encodeText } from "./counter-commands.ts";
import { sendEvents, streamSchema } from "./event-stream.ts";
import { requireReading, userOf } from "./request-user.ts";
import { database } from "./route.ts";

/**
 * The interval of heartbeats on an idle stream. They keep proxies from closing it, and give a reconnecting client a
 * recent position.
 */
const heartbeatMs = 15_000;
/** The delay after which a browser reconnects. */
const retryMs = 1_000;
/** The number of events written to the socket at once. The next ones follow when the client has read them. */
const eventsAtOnce = 100;

const position = z.string().refine((text) => parsePositions(text) !== undefined, "not a valid event id");

const query = z
  .strictObject({
    database,
    key: z.string().min(1).optional().describe("Watch this counter, starting with its current value"),
    prefix: z.string().optional().describe("Watch all counters with this prefix"),
    only: z.enum(["warnings"]).optional().describe("Send only rule warnings, without changes"),
    after: position.optional().describe("Resume after the event with this ID"),
  })
  .refine(({ key, prefix }) => (key === undefined) !== (prefix === undefined), "specify either key or prefix");

const headers = z.object({
  "last-event-id": position.optional().describe("Same as after; browsers send it when they reconnect"),
});

/** Events become text in pieces of about this length: those of one record can be megabytes, and the client may not read. */
const pieceLength = 16 * 1024;

const stream = streamSchema("Server-sent events: change, warning, gap and end");

export interface EventsOptions {
  readonly events: KeyEvents;
  readonly users: Users;
  readonly clock: Pick<Clock, "setTimer">;
}

export function registerEvents(application: HttpApplication, { events, users, clock }: EventsOptions): void {
  application.route({
    method: "GET",
    url: "/v1/events",
    // A HEAD request would never close its reader.
    exposeHeadRoute: false,
    schema: {
      summary: "Stream changes to a counter or prefix as server-sent events",
      operationId: "watchCounters",
      tags: ["counters"],
      querystring: query,
      headers,
      response: { 200: stream, ...problems },
    },
    handler: async (request, reply) => {
      const { database, key, prefix = "", only, after = request.headers["last-event-id"] } = request.query;
      const name = encodeText(key ?? prefix);
      // Rights can change while the client reads.
      const check = (): void => requireReading(request, users, name);
      check();
      const positions = after === undefined ? undefined : parsePositions(after);
      const reader = events.open(
        { database, key: name, isPrefix: key === undefined, only, user: userOf(request) },
        positions,
      );
      await reader.begun();
      let taken: readonly ReadEvent[] = [];
      let sent = 0;
      reader.onEvents = sendEvents(
        reply,
        { clock, turns: events.turns },
        {
          owner: userOf(request).owner,
          takeSteps: 0,
          // Tell the client at once that it is connected, and at which position.
          first: () => `retry: ${retryMs}\n${reader.hasGap ? "" : idOf(reader.position)}\n`,
          take() {
            check();
            if (sent === taken.length) [taken, sent] = [reader.take(eventsAtOnce), 0];
            let text = "";
            while (sent < taken.length && text.length < pieceLength) text += eventText(taken[sent++] as ReadEvent);
            if (taken.length > 0) return text;
            if (reader.endedBecause !== undefined) throw reader.endedBecause;
            return undefined;
          },
          heartbeat: () => `${idOf(reader.position)}\n`,
          heartbeatMs,
          close: () => reader.close(),
        },
      );
      return reply;
    },
  });
  application.addHook("preClose", (done) => {
    events.close(new QuipuError("SHUTTING_DOWN", "the server is stopping; connect to another node"));
    done();
  });
}

/** Formats the id line of an event. If no data follows it, browsers only remember the id. */
function idOf(id: string): string {
  return id === "" ? "" : `id: ${id}\n`;
}

/** Formats an event. If its key is not UTF-8, and so cannot be named over HTTP, only its id is sent. */
function eventText({ event, resumeAt }: ReadEvent): string {
  const id = idOf(resumeAt ?? "");
  if (event.type === "gap") return `${id}event: gap\ndata: ${JSON.stringify({ missing: event.reason })}\n\n`;
  const key = exactText(event.key);
  if (key === undefined) return id === "" ? "" : `${id}\n`;
  const { shard, position: lsn } = event;
  if (event.type === "warning") {
    const field = event.field === null ? {} : { field: new TextDecoder().decode(event.field) };
    const data = { key, ...field, value: event.value.toString(), [event.end]: event.limit.toString() };
    return `${id}event: warning\ndata: ${JSON.stringify({ ...data, shard, position: lsn.toString() })}\n\n`;
  }
  const data = { key, ...describe(event.value), shard, position: lsn.toString() };
  return `${id}event: change\ndata: ${JSON.stringify(data)}\n\n`;
}

function describe(value: WatchedValue): { readonly type: string; readonly value: string | null } {
  if (value === null) return { type: "none", value: null };
  return typeof value === "string" ? { type: value, value: null } : { type: "integer", value: value.toString() };
}
