/** Outcomes of commands that waited for a transaction. A later record produces them. */
import { codec } from "@quipu/core";
import { lsnCodec } from "./codec-fields.ts";
import type { OutcomeValue, RunOutcome } from "./outcome.ts";

/** The outcome of a command that has waited. */
export type Resumed = CommandId &
  (
    | { readonly type: "outcome"; readonly outcome: OutcomeValue }
    /** A run of additions. Reused: read it before the next command is applied. */
    | { readonly type: "run"; readonly run: RunOutcome }
    /**
     * The command was not applied, because the shard was split. Its writer sends it again, perhaps to the new shard.
     */
    | { readonly type: "returned"; readonly bytes: Uint8Array }
  );

export const commandIdCodec = codec.struct({
  lsn: lsnCodec,
  /** The index of the command in its record. */
  command: codec.varint,
});

/** The id of a waiting command: its record, and its index there. */
export type CommandId = codec.ValueOf<typeof commandIdCodec>;
