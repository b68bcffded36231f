/**
 * SCRIPT LOAD: ok | bytes, an error in the notation of RESP2 | error OVERLOADED. SCRIPT FLUSH (`script` null): ok. It
 * goes to every shard, because a script can be called for any key.
 */
import { codec, DecodeError } from "@quipu/core";
import { allDatabases, readUserName, userNameCodec } from "../common/codec-fields.ts";
import { failure, ok } from "../common/outcomes.ts";
import type { WriteKind } from "./kind.ts";
import { runnerOf } from "./run-script.ts";

export interface LoadScript {
  readonly type: "loadScript";
  readonly database: null;
  /**
   * The script to load, or null for SCRIPT FLUSH. `isFromEval` is set if a client sent it with EVAL; the cache has less
   * room for such scripts.
   */
  readonly script: { readonly hash: Uint8Array; readonly source: Uint8Array; readonly isFromEval?: true } | null;
  /** The user against whose share of the cache the script counts. */
  readonly owner?: string;
}

const fromEval = 1;
const owned = 2;

export const loadScript: WriteKind<LoadScript> = {
  opcode: 61,
  level: 1,
  mode: "write",
  stepsMax: Infinity,
  keys: null,
  encoding: {
    bytesMin: 2,
    write(writer, { script, owner }) {
      allDatabases.write(writer, null);
      codec.flag.write(writer, script !== null);
      if (script === null) return;
      writer.bytesWithLength(script.hash);
      writer.bytesWithLength(script.source);
      writer.u8((script.isFromEval === true ? fromEval : 0) | (owner === undefined ? 0 : owned));
      if (owner !== undefined) userNameCodec.write(writer, owner);
    },
    read(reader) {
      allDatabases.read(reader);
      if (!codec.flag.read(reader)) return { type: "loadScript", database: null, script: null };
      const script = { hash: reader.bytes(), source: reader.bytes() };
      const flags = reader.u8();
      if (flags > (fromEval | owned)) throw new DecodeError(`flags of a script: ${flags}`);
      return {
        type: "loadScript",
        database: null,
        script: (flags & fromEval) === 0 ? script : { ...script, isFromEval: true },
        ...((flags & owned) === 0 ? {} : { owner: readUserName(reader) }),
      };
    },
  },
  apply(state, { script, owner }) {
    const { scripts } = state;
    if (script === null) {
      scripts.forgetAll();
      return ok;
    }
    const isAtLimit = state.isExhausted("scripts") || (owner !== undefined && !scripts.hasRoomOf(owner));
    if (isAtLimit || (script.isFromEval === true && !scripts.hasRoomForEval)) {
      return scripts.get(script.hash) === undefined ? failure("OVERLOADED") : ok;
    }
    const problem = runnerOf(state).check(script.hash, script.source);
    if (problem !== undefined) return problem;
    return scripts.keep(script.hash, script.source, owner) ? ok : failure("OVERLOADED");
  },
};
