/** What the workload on collections needs to know about hashes, or about sets. */
import type { Random } from "@quipu/core";
import type { Operation, OutcomeValue, ReadOperation } from "@quipu/state";

export interface Action {
  /** A description of the action, for messages. */
  readonly text: string;
  readonly operation: Operation;
  /** Changes the model, and returns the text that `reply` must have, or a pattern for it. */
  readonly apply: (reply: string) => string | RegExp;
  readonly kind: "command" | "script" | "failing script";
}

/** The model of one collection. */
export interface CollectionModel {
  readonly key: string;
  readonly readAll: ReadOperation & { readonly key: Uint8Array };
  /** The replies that `readAll` may give now. The last is that of a key that has not expired. */
  contents(): readonly string[];
  /** Writes a reply as the model does. */
  textOf(reply: OutcomeValue): string;
  /** Draws the first transaction, if there is a special one. */
  drawFirst?(random: Random): readonly Action[];
  /** Draws a transaction with at least `count` actions. */
  draw(random: Random, count: number): readonly Action[];
}

export const wrongType = "e:WRONG_TYPE";
export const scriptError: RegExp = /^b:"-/;

/** The text of the reply of a script that returns an integer. */
export function scriptReply(value: number): string {
  return `b:${JSON.stringify(`:${value}\r\n`)}`;
}
