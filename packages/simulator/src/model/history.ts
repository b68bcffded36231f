/**
 * The history of a log that is also replayed through the naive model. It gives the correct reply to each command, with
 * which the clients' replies are compared.
 */
import { ByteReader, lsn as toLsn } from "@quipu/core";
import { type Command, commandWasRun, firstFieldDatabase, type Position, readCommand } from "@quipu/state";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import { commandText, outcomeText } from "../text.ts";
import { type NaiveHeader, NaiveModel, type Point } from "./naive-model.ts";
import { RecordHistory } from "./record-history.ts";

/** The correct reply to one command of a record, and the step of the record at which it took effect. */
export interface ExpectedReply {
  readonly reply: string;
  readonly step: number;
}

const headerBytes = 40;
const runOpcode = 1;

export interface HistoryOptions {
  readonly latestStampMs: () => number;
  readonly effects: Effects;
  /** True if connections can end while the process keeps running. */
  readonly clientsLeave: boolean;
  /** The retention of refusals in this run's state machines, whose states depend on it. */
  readonly refusalRetentionMs: number;
}

export class History extends RecordHistory {
  readonly model: NaiveModel;
  /** The expected replies by record and command text, in log order. */
  readonly #expected = new Map<number, ReadonlyMap<string, ExpectedReply[]>>();
  readonly #applied = new Map<string, number>();
  /** The point where each command was first applied and not refused, by command text. */
  readonly #firstPoints = new Map<string, Point>();
  readonly #clientsLeave: boolean;
  readonly #effects: Effects;

  constructor({ latestStampMs, effects, clientsLeave, refusalRetentionMs }: HistoryOptions) {
    super({ latestStampMs, machine: { idempotencyRefusalRetentionMs: refusalRetentionMs } });
    this.#clientsLeave = clientsLeave;
    this.#effects = effects;
    this.model = new NaiveModel(refusalRetentionMs);
  }

  /** The version of a key in database 0 at the end of the history. */
  versionOf(key: string): Position {
    const [lsn = 0, index = 0] = this.model.versionOf(key).split("-").map(Number);
    return { lsn: toLsn(lsn), index };
  }

  /** Returns the number of times that the command was applied or recognised as a retry. */
  appliedCount(text: string): number {
    return this.#applied.get(text) ?? 0;
  }

  /** Returns the point where a command that is applied only once, however often it is sent, took effect. */
  firstPoint(text: string): Point | undefined {
    return this.#firstPoints.get(text);
  }

  /**
   * Removes and returns the next expected reply to this command in this record. If clients leave running nodes, some
   * replies are never received; then it prefers the first one that equals `reply` and is above `aboveStep`.
   */
  takeReply(lsn: number, text: string, reply: string, aboveStep: number): ExpectedReply | undefined {
    const expected = this.#expected.get(lsn)?.get(text) ?? [];
    const mayBe = (one: ExpectedReply): boolean => one.reply === reply && one.step > aboveStep;
    const at = this.#clientsLeave ? Math.max(0, expected.findIndex(mayBe)) : 0;
    return expected.splice(at, 1)[0];
  }

  protected override replay(lsn: number, bytes: Uint8Array, header: NaiveHeader): void {
    const expected = new Map<string, ExpectedReply[]>();
    this.#expected.set(lsn, expected);
    const applied = this.model.beginRecord(lsn, header, (effect) => this.#effects.count(effect));
    const verdict = this.reference.beginRecord(toLsn(lsn), bytes);
    check(
      applied === (verdict === "apply"),
      "model-differs",
      () => `record ${lsn} of ${header.node}/${header.incarnation}/${header.number} is "${verdict}"`,
    );
    if (!applied) return;
    let expectedReplies: readonly string[] = [];
    for (const { command, text, ordinal } of commandsOf(bytes)) {
      if (ordinal === 0) expectedReplies = this.#nextReplies();
      const reply = expectedReplies[ordinal] ?? "none";
      const naive = this.model.apply(command);
      check(naive === reply, "model-differs", () => `record ${lsn}: ${text} gives ${reply}, naively ${naive}`);
      this.#countEffect(command, reply);
      const list = expected.get(text);
      const entry = { reply, step: this.model.step };
      if (list === undefined) expected.set(text, [entry]);
      else list.push(entry);
      this.#applied.set(text, this.appliedCount(text) + 1);
      if (!reply.startsWith("e:") && !this.#firstPoints.has(text))
        this.#firstPoints.set(text, { lsn, step: entry.step });
    }
    check(
      this.reference.remainingCommands === 0,
      "model-differs",
      () => `record ${lsn}: ${this.reference.remainingCommands} commands left`,
    );
    this.reference.endRecord();
    this.model.endRecord();
  }

  #countEffect(command: Command, reply: string): void {
    if (command.type === "adoptRules" && reply === "i:1") this.#effects.count("rules changed");
    if (reply.includes("b:final")) this.#effects.count("final window read");
    const isOnField = command.type === "add" && command.database === firstFieldDatabase;
    if (isOnField && reply.startsWith("i:")) this.#effects.count("hash changed");
  }

  /** The replies to the reference machine's next command: one, or as many as the run has adds. */
  #nextReplies(): readonly string[] {
    const machine = this.reference;
    if (machine.applyNext() !== commandWasRun) return [outcomeText(machine.outcome)];
    const { first, delta, count, admitted, rejection } = machine.run;
    return Array.from({ length: count }, (_, i) =>
      i < admitted ? `i:${BigInt(first) + BigInt(delta) * BigInt(i)}` : `e:${rejection}`,
    );
  }

  /** Returns the point at the end of record `lsn`. */
  endOf(lsn: number): Point {
    return { lsn, step: Number.MAX_SAFE_INTEGER };
  }
}

interface Expanded {
  readonly command: Command;
  readonly text: string;
  /** The index of this add within its run; 0 for any other command. */
  readonly ordinal: number;
}

/** Yields the commands of a record, with runs expanded into single adds. */
function* commandsOf(record: Uint8Array): Iterable<Expanded> {
  const count = new DataView(record.buffer, record.byteOffset).getUint32(28, true);
  const reader = new ByteReader();
  reader.reset(record, headerBytes, record.length);
  for (let i = 0; i < count; i++) {
    if (record[reader.position] !== runOpcode) {
      const command = readCommand(reader);
      yield { command, text: commandText(command), ordinal: 0 };
      continue;
    }
    reader.u8();
    const database = reader.u8();
    const length = reader.u32();
    const delta = reader.int64();
    const command: Command = { type: "add", database, key: reader.bytes().slice(), delta };
    const text = commandText(command);
    for (let ordinal = 0; ordinal < length; ordinal++) yield { command, text, ordinal };
  }
}
