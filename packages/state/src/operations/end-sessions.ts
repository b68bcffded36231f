/**
 * Ends all sessions of a user: ok. Their stored replies are dropped, and they no longer count. Each stays refused until
 * its own expiry, so a late copy of a batch is not applied again. Nodes send it to every shard when an admin asks for
 * it.
 */
import { allDatabases, userNameCodec } from "../common/codec-fields.ts";
import { ok } from "../common/outcomes.ts";
import type { WriteKind } from "./kind.ts";

export interface EndSessions {
  readonly type: "endSessions";
  readonly database: null;
  readonly owner: string;
}

export const endSessions: WriteKind<EndSessions> = {
  opcode: 36,
  level: 1,
  mode: "write",
  keys: null,
  encoding: { database: allDatabases, owner: userNameCodec },
  apply({ sessions }, { owner }) {
    sessions.revokeAll(owner);
    return ok;
  },
};
