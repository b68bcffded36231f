/** The outcomes by which a customer's shard tells its node what the shared limits need. No client sees them. */
import { ByteReader, ByteWriter, codec } from "@quipu/core";
import { array, bytes, failure, integer, type OutcomeValue, textOutcome } from "@quipu/tables/common/outcome";
import { type Attribute, attributesCodec, encodePass, type Pass } from "@quipu/tables/holds/pass";
import type { State } from "@quipu/tables/state";
import { bytesOf, itemsOf, numberOf } from "../common/outcome-parts.ts";
import { type Demand, demandsCodec, isSame, type SharedAnswer } from "./request.ts";

const askWord = textOutcome("ASK");
const followWord = textOutcome("FOLLOW");

const questionCodec = codec.struct({ meters: demandsCodec, attributes: attributesCodec, revision: codec.varint });

/** The amounts for which an operation needs a ticket. */
export type Question = codec.ValueOf<typeof questionCodec>;

/** Returns the outcome of an operation that has changed nothing, because it needs a ticket for these amounts. */
export function askShared(meters: readonly Demand[], attributes: readonly Attribute[], revision: number): OutcomeValue {
  const writer = new ByteWriter(64);
  questionCodec.write(writer, { meters, attributes, revision });
  return array([askWord, bytes(writer.copy())]);
}

/** Returns a decision, with the pass if the shared limits have to follow it. */
export function withHead(decision: OutcomeValue, pass: Pass, endMs: number): OutcomeValue {
  return pass.hasShared ? array([followWord, decision, bytes(encodePass(pass).slice()), integer(endMs)]) : decision;
}

/** Returns ABORTED if the ticket of an operation may have been given back. */
export function refusalOfTicket({ logTimeMs }: State, shared: SharedAnswer | undefined): OutcomeValue | undefined {
  return shared !== undefined && logTimeMs > shared.untilMs ? failure("ABORTED") : undefined;
}

const beginsWith = (outcome: OutcomeValue, word: { readonly value: Uint8Array }): boolean =>
  isSame(bytesOf(itemsOf(outcome)[0]), word.value);

/** True if the outcome of `admit` or `report` is not the client's answer yet: see shared-steps.ts. */
export const needsShared = (outcome: OutcomeValue): boolean =>
  beginsWith(outcome, askWord) || beginsWith(outcome, followWord);

export function questionOf(outcome: OutcomeValue): Question | undefined {
  return beginsWith(outcome, askWord) ? questionCodec.read(new ByteReader(bytesOf(itemsOf(outcome)[1]))) : undefined;
}

export interface Head {
  readonly decision: OutcomeValue;
  /** The encoded pass, or null if there is none. */
  readonly head: Uint8Array | null;
  readonly endMs: number;
}

export function headOf(outcome: OutcomeValue): Head {
  if (!beginsWith(outcome, followWord)) return { decision: outcome, head: null, endMs: 0 };
  const [, decision, head, endMs] = itemsOf(outcome);
  return { decision: decision as OutcomeValue, head: bytesOf(head), endMs: numberOf(endMs) };
}
