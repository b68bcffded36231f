/** SDK clients of a real RESP server, on connections that can fail, in virtual time. */
import { SeededRandom } from "@quipu/core";
import { silentLog } from "@quipu/platform/process/log";
import { ShardMap } from "@quipu/routing";
import { KeyEvents } from "@quipu/shard";
import { type ClientOptions, connect, type Lock } from "quipudb-client";
import type { ConnectSocket } from "quipudb-client/internal";
import { VirtualClock } from "quipudb-client/testing";
import { DirectSocket } from "../src/embedded/direct-socket.ts";
import { decidingOn, memoryReplica } from "../src/embedded/memory-replica.ts";
import { RespServer } from "../src/resp/resp-server.ts";
import { Users } from "../src/users/users.ts";

/** `client` reaches the server through the `hosts`, which can fail. `other` always reaches it. */
export async function setUp(hosts = "a:1", options: ClientOptions = {}) {
  const clock = new VirtualClock();
  const random = new SeededRandom(1);
  const replica = await clock.until(memoryReplica(clock));
  const watched = { map: ShardMap.even(1), machineOf: () => replica.machine };
  const events = new KeyEvents({ shards: () => watched, clock });
  const setup = {
    replica: decidingOn(replica, clock),
    users: new Users([]),
    clock,
    random,
    bind: "",
    port: 0,
    log: silentLog,
  };
  const server = new RespServer({ ...setup, options: { events } });
  const down = new Set<string>();
  const wires: { host: string; silence(): void; reset(): void }[] = [];
  /** What `client` has sent. While `isDeaf`, its requests arrive but their replies are lost. */
  const traffic = { sent: "", isDeaf: false };
  const connectSocket: ConnectSocket = ({ host }, told) => {
    let hasLostReply = false;
    const received = (bytes: Uint8Array): void => {
      hasLostReply ||= traffic.isDeaf && host !== "other";
      if (!hasLostReply) told.received(bytes);
    };
    const socket = new DirectSocket({ ...told, received, closed: () => undefined });
    const silence = (): void => void socket.destroy();
    const reset = (): void => {
      silence();
      clock.setTimer(0, () => told.closed(undefined));
    };
    if (host !== "other") wires.push({ host, silence, reset });
    clock.setTimer(1, () => {
      if (down.has(host)) return;
      server.accept(socket);
      told.opened();
    });
    const write = (bytes: Uint8Array): void => {
      if (host !== "other") traffic.sent += new TextDecoder().decode(bytes);
      socket.client.write(bytes);
    };
    return { write, destroy: reset };
  };
  const open = (at: string, more: ClientOptions) =>
    clock.until(connect(`quipu://${at}`, { ...more, ports: { clock, random, connectSocket, ...more.ports } }));
  /** Added to the time of `client`: to its date, and to its monotonic time. */
  const skew = { wallMs: 0, monotonicMs: 0 };
  const skewed = {
    wallMs: () => clock.wallMs() + skew.wallMs,
    monotonicMs: () => clock.monotonicMs() + skew.monotonicMs,
    setTimer: clock.setTimer.bind(clock),
    endOfTurn: clock.endOfTurn.bind(clock),
  };
  const client = await open(hosts, { ...options, ports: { clock: skewed } });
  const other = await open("other:1", {});
  /** The open connections to the host `a` carry nothing any more, but new ones work. */
  const silence = (): void => wires.filter(({ host }) => host === "a").forEach((wire) => wire.silence());
  const powerOff = (): void => {
    down.add("a");
    silence();
  };
  const held = (await clock.until(other.lock("job"))) as Lock;
  return {
    clock,
    clientClock: skewed,
    client,
    other,
    held,
    wires,
    traffic,
    skew,
    silence,
    powerOff,
    powerOn: () => down.clear(),
  };
}

/** Returns an object that gets the result or the error of the call. */
export function outcomeOf(call: Promise<unknown>): { value?: unknown } {
  const outcome: { value?: unknown } = {};
  void call.catch((error: unknown) => error).then((value) => (outcome.value = value));
  return outcome;
}
