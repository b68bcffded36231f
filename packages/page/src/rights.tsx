/** Checks a user's rights. The node enforces them; the page must not pass a part off as the whole. */
import type { JSX } from "preact";
import type { UserSection } from "./overview.ts";
import { Name } from "./parts.tsx";

export function maySetRule({ isAdmin, rules }: UserSection, key: string): boolean {
  return isAdmin || rules.some((prefix) => key.startsWith(prefix));
}

export function mayChange({ isAdmin, write }: UserSection, key: string): boolean {
  return isAdmin || write.some((prefix) => key.startsWith(prefix));
}

/** Returns prefixes that do not overlap, and cover the keys with `prefix` that the user may read. */
export function readablePrefixes({ isAdmin, read, write, rules }: UserSection, prefix: string): readonly string[] {
  const own = [...new Set([...read, ...write, ...rules])];
  if (isAdmin || own.some((each) => prefix.startsWith(each))) return [prefix];
  return own.filter(
    (each) => each.startsWith(prefix) && !own.some((other) => other !== each && each.startsWith(other)),
  );
}

/** True if the user may read all keys with this prefix. */
export function seesAll(user: UserSection, prefix: string = ""): boolean {
  return readablePrefixes(user, prefix).includes(prefix);
}

/** The text of an empty list of things that belong to the keys with this prefix. */
export function noneText(user: UserSection, prefix: string = ""): string {
  return seesAll(user, prefix) ? "None." : "None, or not visible to you.";
}

/** Tells a user who may read only some keys with this prefix what a view covers. */
export function OwnPart({
  user,
  prefix = "",
}: {
  readonly user: UserSection;
  readonly prefix?: string;
}): JSX.Element | null {
  if (seesAll(user, prefix)) return null;
  const own = readablePrefixes(user, prefix);
  if (own.length === 0) return <p class="note wide">These keys are not visible to you.</p>;
  return (
    <p class="note wide">
      This view covers the keys that start with <Name text={own.join(" or ")} />. Other keys are not visible to you.
    </p>
  );
}
