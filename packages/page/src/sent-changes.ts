/**
 * The changes that were sent, until the user has seen how they ended. They outlast their dialog and a reload of the tab,
 * because closing either does not take a request back.
 */
import { useEffect, useState } from "preact/hooks";

export interface SentChange {
  readonly title: string;
  readonly command: string;
  /** `unknown`: it may have been made. `refused`: it surely was not. */
  readonly state: "running" | "unknown" | "done" | "refused";
  readonly text: string;
  /** The fields of its form, so that another attempt is the same change. */
  readonly form?: Readonly<Record<string, string>> | undefined;
  /** True if it has no notice, and only its dialog still knows of it. */
  readonly isDismissed?: boolean;
}

export const lostText = "The node did not respond, so the change may or may not have been applied.";

const storageName = "quipu-sent-changes";
const listeners = new Set<() => void>();
const stored = JSON.parse(sessionStorage.getItem(storageName) ?? "[]") as readonly [string, SentChange][];

const changes = new Map<string, SentChange>(
  stored.map(([id, each]) => [id, each.state === "running" ? { ...each, state: "unknown", text: lostText } : each]),
);

/** By the id of their action. */
export const sentChanges: ReadonlyMap<string, SentChange> = changes;

export const isOpen = (change: SentChange | undefined): boolean =>
  change?.state === "running" || change?.state === "unknown";

/** Stores the state of a change. Undefined forgets it. */
export function noteChange(id: string, change: SentChange | undefined): void {
  if (change === undefined) changes.delete(id);
  else changes.set(id, change);
  sessionStorage.setItem(storageName, JSON.stringify([...changes]));
  for (const listener of listeners) listener();
}

/** Removes the notice of a change. A form whose outcome is open is kept, or the next attempt would be another change. */
export function dismissChange(id: string): void {
  const change = changes.get(id);
  noteChange(id, isOpen(change) && change?.form !== undefined ? { ...change, isDismissed: true } : undefined);
}

export function forgetChanges(): void {
  for (const id of changes.keys()) noteChange(id, undefined);
}

/** Renders again whenever a change is noted. */
export function useSentChanges(): void {
  const [, setCount] = useState(0);
  useEffect(() => {
    const listener = (): void => setCount((count) => count + 1);
    listeners.add(listener);
    listener();
    return () => void listeners.delete(listener);
  }, []);
}
