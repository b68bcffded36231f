/** The changes that this page can make, each shown with its equivalent command line. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Action } from "./action.tsx";
import { DialogButton } from "./dialogs.tsx";
import { clusterEngines } from "./engines.ts";
import { quipuCommand, reachable, redisCommand } from "./format.ts";
import type { OpenHold, Overview, UserSection } from "./overview.ts";
import { ask, hasToken } from "./server.ts";

export function maySetRule({ isAdmin, rules }: UserSection, key: string): boolean {
  return isAdmin || rules.some((prefix) => key.startsWith(prefix));
}

export function mayChange({ isAdmin, write }: UserSection, key: string): boolean {
  return isAdmin || write.some((prefix) => key.startsWith(prefix));
}

/** Returns a function that formats a `redis-cli` command line for the node that serves this page. */
export function commandOf(
  { cluster, user }: Partial<Overview>,
  database: number,
): (words: readonly string[]) => string {
  return (words) => {
    const address = {
      host: reachable(cluster?.respHost ?? location.hostname),
      port: cluster?.respPort ?? 7379,
      // A server with TLS requires it on every port.
      isTls: location.protocol === "https:",
      user: hasToken() ? user?.name : undefined,
    };
    return redisCommand(address, database, words);
  };
}

export interface ReleaseHoldProps {
  readonly hold: OpenHold;
  /** Formats the equivalent command line. */
  readonly commandOf: (words: readonly string[]) => string;
  readonly onDone: (() => void) | undefined;
}

export function ReleaseHold(props: ReleaseHoldProps): JSX.Element {
  return <DialogButton name="Release" title={`Release ${props.hold.id}`} dialog={<ReleaseDialog {...props} />} />;
}

function ReleaseDialog({
  hold: { id, database, amounts, omitted },
  commandOf: line,
  onDone,
}: ReleaseHoldProps): JSX.Element {
  const release = async (): Promise<string> => {
    const path = `/v1/holds/${encodeURIComponent(id)}:release?database=${database}`;
    const { counters } = await ask<{ readonly counters: number }>("POST", path);
    onDone?.();
    return counters === 1
      ? "Released the amount held on one counter."
      : `Released the amounts held on ${counters} counters.`;
  };
  const shown = amounts.map(({ key, delta }) => `${delta.replace(/^-/, "")} of ${key}`);
  return (
    <Action name="Release" title={`Release ${id}`} command={line(["Q.RELEASE", id])} run={release}>
      <p>
        {[...shown, ...(omitted === undefined ? [] : ["other amounts not shown"])].join(", ")} will become available
        again. The owner can no longer settle this hold.
      </p>
    </Action>
  );
}

interface Answer {
  readonly text: string;
}

/** Sends a request to `POST /v1/cluster/requests`, as `quipu cluster` and `quipu engine` do. */
const operate = async (request: object): Promise<string> =>
  (await ask<Answer>("POST", "/v1/cluster/requests", request)).text;

export interface DrainNodeProps {
  readonly name: string;
  readonly isDrained: boolean;
}

export function DrainNode({ name, isDrained }: DrainNodeProps): JSX.Element {
  const what = isDrained ? "Cancel drain" : "Drain";
  const title = isDrained ? `Cancel drain of ${name}` : `Drain ${name}`;
  const dialog = (
    <Action
      name={isDrained ? "Resume node" : "Drain"}
      title={title}
      command={quipuCommand(["cluster", "drain", name, ...(isDrained ? ["--cancel"] : [])])}
      run={() => operate({ type: "drain", name, isCancelled: isDrained })}
    >
      {isDrained ? (
        <p>{name} can lead shards and store replicas again.</p>
      ) : (
        <p>
          {name} hands its leadership, shards and vote to other nodes without affecting clients. You can then shut it
          down, unless the result says that no other node can take over its vote.
        </p>
      )}
    </Action>
  );
  return <DialogButton name={what} title={title} dialog={dialog} />;
}

const switchTitle = "Switch log engine";

export interface SwitchEngineProps {
  /** The current engine of the log. */
  readonly present: string;
}

export function SwitchEngine(props: SwitchEngineProps): JSX.Element {
  return <DialogButton name="Switch engine" title={switchTitle} dialog={<EngineDialog {...props} />} />;
}

function EngineDialog({ present }: SwitchEngineProps): JSX.Element {
  const others = clusterEngines.filter((name) => name !== present);
  const [engine, setEngine] = useState<string>(others[0] ?? present);
  return (
    <Action
      name="Switch engine"
      title={switchTitle}
      command={quipuCommand(["engine", "switch", engine])}
      run={() => operate({ type: "switchEngine", engine })}
    >
      <p>The log moves to another engine while clients keep writing. The current engine is {present}.</p>
      <label>
        Engine{" "}
        <select value={engine} onChange={(event) => setEngine(event.currentTarget.value)}>
          {others.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </label>
    </Action>
  );
}
