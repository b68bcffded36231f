/** Three processes that only pass bytes on and sync them (bare-node.ts): the floor for one caller of a cluster in Node.js. */
import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { connect } from "node:net";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { TemporaryDirectory } from "@quipu/processes";
import type { CountingClient } from "./clients/counting-client.ts";

const program = fileURLToPath(new URL("./bare-node.ts", import.meta.url));

/** Calls `use` with a function that opens a client. It takes one call at a time, and counts nothing. */
export async function withBareCluster(
  use: (open: () => Pick<CountingClient, "increment" | "close">) => Promise<void>,
): Promise<void> {
  const directory = new TemporaryDirectory("bench");
  const children: ChildProcess[] = [];
  const start = async (...ports: readonly number[]): Promise<number> => {
    const child = fork(program, [join(directory.path, `log-${children.length}`), ...ports.map(String)]);
    children.push(child);
    return (await once(child, "message"))[0] as number;
  };
  try {
    const port = await start(await start(), await start());
    await use(() => {
      const socket = connect({ port, host: "127.0.0.1", noDelay: true });
      return {
        async increment(key) {
          socket.write(key);
          await once(socket, "data");
        },
        close: () => Promise.resolve(void socket.destroy()),
      };
    });
  } finally {
    for (const child of children) child.kill("SIGKILL");
    directory.remove();
  }
}
