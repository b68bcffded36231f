/** Runs `quipu outbox` until a signal ends it. */
import { setTimeout as pause } from "node:timers/promises";
import { OnceSender, type Sent } from "@quipu/connectors/outbox/once-sender";
import { PostgresRows, schema } from "@quipu/connectors/outbox/postgres-rows";
import { serveTable, Waker } from "@quipu/connectors/outbox/serve-table";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { createLog, type LogLevel } from "@quipu/platform/process/log";
import { respAddressOf } from "quipudb/admin/endpoint";
import type { Lock } from "quipudb-client";
import { connectParsed, parseAddress, Pipeline } from "quipudb-client/pipeline";
import { changesOf, checkDatabaseAddress, leadUntilStopped, tellRevoked, whenReachable } from "./lead-work.ts";

export interface CommandsOptions {
  readonly endpoint: string;
  readonly create?: boolean;
  readonly schema?: boolean;
  readonly logLevel: LogLevel;
}

export async function runOutbox(address: string | undefined, options: CommandsOptions): Promise<void> {
  if (options.schema === true) {
    process.stdout.write(schema);
    return;
  }
  const database = checkDatabaseAddress("outbox", address);
  const log = createLog(options.logLevel);
  const clock = new NodeClock();
  const waker = new Waker(clock);
  const rows = new PostgresRows(database);
  const quipu = parseAddress(await whenReachable(log, () => respAddressOf(options.endpoint, process.env)));
  const client = await whenReachable(log, () => connectParsed(quipu));
  const onTrouble = changesOf((why) => log.warn({ why }, "commands are delayed"));
  const sender = new OnceSender({ openLink: (attempt) => Pipeline.open(quipu, attempt), clock, onTrouble });
  const close = async (): Promise<void> => {
    sender.close();
    await Promise.all([rows.close(), client.close()]);
  };
  try {
    await whenReachable(log, async () => {
      if (options.create === true && (await rows.create())) log.info({}, "created the table quipu_outbox");
      // This throws if the table does not exist, which ends the command.
      const { name: table } = await rows.name();
      tellRevoked(log, await rows.makePrivate());
      const others = await rows.namesakes();
      if (others.length === 0) return;
      const text = "other schemas also have a quipu_outbox table, which this process ignores";
      log.warn({ table, others }, `${text}; the role's search_path selects the table`);
    });
    const onSettled = ({ refused, open }: Sent): void => {
      if (open === 0) onTrouble(undefined);
      for (const { row, error } of refused) log.warn({ id: row.id, command: row.command, error }, "refused");
    };
    const service = { rows, sender, waker, pause, onTrouble, onSettled };
    const work = (leadership: Lock, signal: AbortSignal): Promise<void> => {
      signal.addEventListener("abort", () => waker.wake(), { once: true });
      return serveTable(service, leadership, signal);
    };
    await leadUntilStopped("quipu outbox", { client, name: () => rows.name(), work, log, onTrouble }, close);
  } finally {
    await close();
  }
}
