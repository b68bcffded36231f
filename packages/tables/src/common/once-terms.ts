/**
 * Encodes the terms of an idempotency key, that is its retention and its options: `varint retention | u8 terms | varint
 * born`. The last field is present only if the key has a time.
 */
import { type ByteReader, type ByteWriter, DecodeError } from "@quipu/core";

export const termBorn = 1;
export const termForgetsRefusals = 2;
export const termDescribes = 4;
export const allTerms: number = termBorn | termForgetsRefusals | termDescribes;

export interface OnceTerms {
  readonly forgetsRefusals?: true;
  readonly describes?: true;
}

export function termsOf({ forgetsRefusals, describes }: OnceTerms): number {
  return (forgetsRefusals === true ? termForgetsRefusals : 0) | (describes === true ? termDescribes : 0);
}

export function writeTerms(writer: ByteWriter, retentionMs: number, bornAtMs: number | null, terms: number): void {
  writer.varint(retentionMs);
  writer.u8(terms | (bornAtMs === null ? 0 : termBorn));
  if (bornAtMs !== null) writer.varint(bornAtMs);
}

/** The result of the last read. Reused, because idempotency keys are frequent. */
export const termsRead = { retentionMs: 0, /** The time in the key, or -1 if it has none. */ bornAtMs: -1, terms: 0 };

export function readTerms(reader: ByteReader): typeof termsRead {
  termsRead.retentionMs = reader.varint();
  const terms = reader.u8();
  if (terms > allTerms) throw new DecodeError(`terms of an idempotency key: ${terms}`);
  termsRead.bornAtMs = (terms & termBorn) === 0 ? -1 : reader.varint();
  termsRead.terms = terms & ~termBorn;
  return termsRead;
}

/** Reads the terms as the fields of a command. */
export function readTermFields(
  reader: ByteReader,
): { readonly retentionMs: number; readonly bornAtMs: number | null } & OnceTerms {
  const { retentionMs, bornAtMs, terms } = readTerms(reader);
  return {
    retentionMs,
    bornAtMs: bornAtMs < 0 ? null : bornAtMs,
    ...((terms & termForgetsRefusals) === 0 ? {} : { forgetsRefusals: true }),
    ...((terms & termDescribes) === 0 ? {} : { describes: true }),
  };
}
