/** The changes that this page can make, each shown with its equivalent command line. */
import { type Context, createContext, type JSX } from "preact";
import { useContext, useState } from "preact/hooks";
import { Action } from "./action.tsx";
import { DialogButton } from "./dialogs.tsx";
import { clusterEngines } from "./engines.ts";
import { quipuCommand, reachable, redisCommand } from "./format.ts";
import type { NodeRow, OpenHold, Overview } from "./overview.ts";
import { Name } from "./parts.tsx";
import { ask, hasToken, postOnce, RequestFailed } from "./server.ts";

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
    const { counters } = await postOnce<{ readonly counters: number }>(path);
    if (counters === 0) return "The hold had already ended, so this request released nothing.";
    return counters === 1
      ? "Released the amount held on one counter."
      : `Released the amounts held on ${counters} counters.`;
  };
  const shown = amounts.map(({ key, delta }) => `${delta.replace(/^-/, "")} of ${key}`);
  return (
    <Action
      name="Release"
      title={`Release ${id}`}
      id={`release ${database} ${id}`}
      command={line(["Q.RELEASE", id])}
      run={release}
      onEnd={onDone}
    >
      <p>
        <Name text={[...shown, ...(omitted === undefined ? [] : ["other amounts not shown"])].join(", ")} /> will become
        available again, as will all else that the hold has reserved. The owner can no longer settle this hold.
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

/** The nodes as they are now. A dialog's properties are those of the moment at which it was opened. */
export const PresentNodes: Context<readonly NodeRow[]> = createContext<readonly NodeRow[]>([]);

/** Resolves when the node is drained. One request waits only for some seconds, while the drain goes on. */
async function drain(name: string): Promise<string> {
  for (;;) {
    try {
      return await operate({ type: "drain", name, isCancelled: false });
    } catch (error) {
      if (!(error instanceof RequestFailed && error.code === "INDOUBT")) throw error;
    }
  }
}

export function DrainNode({ node: { name, isDrained, drainWaitsFor } }: { readonly node: NodeRow }): JSX.Element {
  if (!isDrained && drainWaitsFor === undefined)
    return <DialogButton name="Drain" title={`Drain ${name}`} dialog={<DrainDialog name={name} />} />;
  const title = `Cancel drain of ${name}`;
  const dialog = (
    <Action
      name="Resume node"
      title={title}
      command={quipuCommand(["cluster", "drain", name, "--cancel"])}
      run={() => operate({ type: "drain", name, isCancelled: true })}
    >
      <p>{name} can lead shards and store replicas again.</p>
    </Action>
  );
  return <DialogButton name="Cancel drain" title={title} dialog={dialog} />;
}

function DrainDialog({ name }: { readonly name: string }): JSX.Element {
  const { drainWaitsFor } = useContext(PresentNodes).find((node) => node.name === name) ?? {};
  return (
    <Action
      name="Drain"
      title={`Drain ${name}`}
      command={quipuCommand(["cluster", "drain", name])}
      run={() => drain(name)}
    >
      <p>
        {name} hands its leadership, shards and vote to other nodes without affecting clients. You can then shut it
        down, unless the result says that no other node can take over its vote.
      </p>
      {drainWaitsFor !== undefined && (
        <p>
          {name} is draining: {drainWaitsFor}.
        </p>
      )}
    </Action>
  );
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
