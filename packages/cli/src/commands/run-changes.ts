/** Runs `quipu changes` until a signal ends it. */
import { setTimeout as pause } from "node:timers/promises";
import { ChangesTable, type Values } from "@quipu/connectors/changes/changes-table";
import { followChanges } from "@quipu/connectors/changes/follow-changes";
import { integerOf } from "@quipu/connectors/import-export/entry";
import { QuipuReader } from "@quipu/connectors/import-export/quipu-reader";
import { QuipuError } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { createLog, type LogLevel } from "@quipu/platform/process/log";
import { replyText, type ReplyValue } from "@quipu/protocol";
import { respAddressOf } from "quipudb/admin/endpoint";
import type { WatchOptions } from "quipudb-client";
import { type Address, connectParsed, parseAddress, Pipeline } from "quipudb-client/pipeline";
import {
  changesOf,
  checkDatabaseAddress,
  leadUntilStopped,
  type LeadWorkOptions,
  tellRevoked,
  whenReachable,
} from "./lead-work.ts";

export interface ChangesOptions {
  readonly endpoint: string;
  readonly prefix: string;
  readonly create?: boolean;
  readonly logLevel: LogLevel;
}

export async function runChanges(address: string, options: ChangesOptions): Promise<void> {
  const { prefix, endpoint, create = false, logLevel } = options;
  const log = createLog(logLevel);
  let hasLeftOut = false;
  const onLeftOut = (key: string): void => {
    if (hasLeftOut) return;
    hasLeftOut = true;
    const text =
      "skipped a counter whose key is longer than 2,600 bytes or has characters that the database cannot store; further such counters are skipped silently";
    log.warn({ key: key.slice(0, 100) }, text);
  };
  const table = new ChangesTable(checkDatabaseAddress("changes", address), prefix, onLeftOut);
  const quipu = parseAddress(await whenReachable(log, () => respAddressOf(endpoint, process.env)));
  const client = await whenReachable(log, () => connectParsed(quipu));
  const close = async (): Promise<void> => {
    await Promise.all([table.close(), client.close()]);
  };
  try {
    await whenReachable(log, () => table.prepare(create));
    tellRevoked(log, await whenReachable(log, () => table.makePrivate()));
    const onTrouble = changesOf((why) => log.warn({ why }, "changes are delayed"));
    const onWatchTrouble = changesOf((why) =>
      log.warn({ why }, "Quipu is not sending changes, so the table is falling behind"),
    );
    const source = {
      watch: (watched: WatchOptions) =>
        client.watch({ ...watched, onStatus: (error) => onWatchTrouble(error?.message) }),
      position: () => positionOf(quipu, prefix),
      pages: () => pagesOf(quipu, prefix),
    };
    const clock = new NodeClock();
    const work: LeadWorkOptions["work"] = (_, signal) =>
      followChanges({ ...source, table, prefix, signal, clock, pause, onTrouble });
    const name: LeadWorkOptions["name"] = () => table.name().then((own) => ({ ...own, name: `${own.name}:${prefix}` }));
    await leadUntilStopped("quipu changes", { client, name, work, log, onTrouble }, close);
  } finally {
    await close();
  }
}

async function positionOf(quipu: Address, prefix: string): Promise<string> {
  const link = await Pipeline.open(quipu);
  try {
    const reply = await link.run("Q.EVENTS", prefix, "PREFIX");
    const position = Array.isArray(reply) ? replyText((reply as readonly ReplyValue[])[0] ?? null) : undefined;
    if (position === undefined) throw new QuipuError("INDOUBT", "the server sent an invalid reply to Q.EVENTS");
    return position;
  } finally {
    link.close();
  }
}

async function* pagesOf(quipu: Address, prefix: string): AsyncGenerator<Values, void, undefined> {
  const reader = await QuipuReader.open(quipu);
  try {
    for await (const page of reader.pages(prefix)) {
      const counters = page.flatMap(({ key, field, value }) => {
        const integer = field === undefined ? integerOf(value) : undefined;
        return integer === undefined ? [] : [[Buffer.from(key).toString(), integer] as const];
      });
      yield new Map(counters);
    }
  } finally {
    reader.close();
  }
}
