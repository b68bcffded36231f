/**
 * Tells the operator which users a restore brings back. Their tokens work again, even those revoked after the restored
 * moment.
 */
import { isDeepStrictEqual } from "node:util";
import type { UserAccess } from "quipudb/users/users";

/** The maximum number of names listed. More would bury the rest of the output, and `quipu user list` shows them all. */
const namesShownMax = 20;

/**
 * Returns the notes about restored users. `later` has the final users of the original cluster, and of each cluster
 * restored from it.
 */
export function userNotes(
  restored: readonly UserAccess[],
  later: readonly (readonly UserAccess[])[],
): readonly string[] {
  if (restored.length === 0) return [];
  const since = (holds: (user: UserAccess, last: UserAccess | undefined) => boolean): readonly UserAccess[] =>
    restored.filter((user) =>
      later.some((users) =>
        holds(
          user,
          users.find(({ name }) => name === user.name),
        ),
      ),
    );
  const rightsOf = ({ read, write, isAdmin }: UserAccess): string => JSON.stringify([read, write, isAdmin]);
  const changes = [
    [since((_, last) => last === undefined), "were removed after this moment, and are back", "quipu user remove NAME"],
    [
      since((user, last) => last !== undefined && user.tokenHashes.some((hash) => !last.tokenHashes.includes(hash))),
      "have tokens again that were revoked after this moment",
      "quipu user renew NAME, twice",
    ],
    [
      since((user, last) => last !== undefined && rightsOf(user) !== rightsOf(last)),
      "have their earlier rights again",
      "quipu user add NAME, with the right flags",
    ],
    [
      since((user, last) => last !== undefined && !isDeepStrictEqual(user.limits, last.limits)),
      "have their earlier limits again",
      "quipu user limit NAME",
    ],
    [
      since((user, last) => last !== undefined && last.sessionsEndedAtMs > user.sessionsEndedAtMs),
      "have sessions again that were ended after this moment",
      "quipu user end NAME --sessions",
    ],
  ] as const;
  const warnings = changes
    .filter(([users]) => users.length > 0)
    .map(([users, what, how]) => {
      return `Warning: these users ${what}: ${users.map(({ name }) => name).join(", ")}. Before clients connect: ${how}.`;
    });
  const safely = "To do that, first start the server with --bind 127.0.0.1, so that no other machine reaches it.";
  const shown = restored.slice(0, namesShownMax).map(({ name }) => name);
  const more = restored.length > shown.length ? ` and ${restored.length - shown.length} more` : "";
  return [
    `These users can log in with the tokens and rights of that moment: ${shown.join(", ")}${more}. Check them with quipu user list.`,
    ...warnings,
    ...(warnings.length === 0 ? [] : [safely]),
  ];
}
