/**
 * Ends the sessions of a user and releases its holds, when an admin asks for it
 * (docs/design/security.md#user-isolation).
 */
import { QuipuError } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import { presentMsOf, type RulesPort, submit } from "@quipu/shard";
import { errorOf } from "../common/outcome-values.ts";
import { catchUp, searchAllShards } from "./usage.ts";
import type { ListedUser, Users } from "./users.ts";

/**
 * Ends all sessions of a user. Batches in progress get SESSION_EXPIRED, and the SDK continues in a new session. Rejects
 * if a shard does not answer.
 */
export async function endSessionsOf(port: RulesPort, users: Users, name: string): Promise<void> {
  // In this order, so that the nodes refuse every session that some shard refuses.
  await dropSessionsOf(port, name);
  await users.endSessions(name);
}

/** Frees the room that the sessions of a user take in the shards. Rejects if a shard does not answer. */
export async function dropSessionsOf({ replica }: RulesPort, name: string): Promise<void> {
  const { outcome } = await submit(replica, { type: "endSessions", database: null, owner: name });
  if (outcome.type === "error") throw errorOf(outcome);
}

/**
 * Throws INVALID_ARGUMENT unless the user's prefixes distinguish its holds from those of other users. Holds are
 * attributed to users only by prefix.
 */
export function requireOwnPrefixes(user: ListedUser, all: readonly ListedUser[]): void {
  const advice =
    "so Quipu cannot tell which holds belong to whom. Nothing was released; list the holds with Q.HOLDS, and release them with Q.RELEASE";
  if (user.isAdmin || user.write.includes("")) {
    throw new QuipuError("INVALID_ARGUMENT", `user ${user.name} may change all keys, ${advice}`);
  }
  for (const { name, write } of all.filter(({ isAdmin }) => !isAdmin)) {
    const isShared = (own: string): boolean => write.some((other) => other.startsWith(own) || own.startsWith(other));
    const shared = name === user.name ? undefined : user.write.find(isShared);
    if (shared === undefined) continue;
    throw new QuipuError("INVALID_ARGUMENT", `user ${name} may also change keys that start with ${shared}, ${advice}`);
  }
}

/** The number of releases in flight at a time. */
const releasesMax = 200;

/** Releases the holds that are open now, and whose ids and counters the user may write. Resolves to their number. */
export async function releaseHoldsOf(port: RulesPort, { write }: ListedUser): Promise<number> {
  await catchUp(port);
  const search = { type: "holds", prefixes: write.map(encodeUtf8), untilMs: presentMsOf(port.replica) } as const;
  let released = 0;
  let refusal: QuipuError | undefined;
  for (;;) {
    const found = (await searchAllShards(port, search)).flatMap(({ holds }) => holds);
    if (found.length === 0) return released;
    // The last round released nothing, and the holds are still open, so give up.
    if (refusal !== undefined) throw refusal;
    const before = released;
    for (let from = 0; from < found.length; from += releasesMax) {
      const some = found.slice(from, from + releasesMax);
      const answers = await Promise.all(
        some.map((name) => submit(port.replica, { type: "release", ...name, parts: 0 })),
      );
      for (const { outcome } of answers) {
        if (outcome.type === "error") refusal = errorOf(outcome);
        else released += 1;
      }
    }
    if (released > before) refusal = undefined;
  }
}
