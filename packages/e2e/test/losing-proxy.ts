/** A proxy that loses replies below HTTP, where a browser's own retries take effect. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";

/** Passes connections on to a port. It closes the connection instead of replying to the first try of each change. */
export async function losingProxy(port: number): Promise<number> {
  const tried = new Set<string>();
  const proxy = createServer((browserSide) => {
    const nodeSide = connect(port, "127.0.0.1");
    let isLost = false;
    browserSide.on("data", (bytes) => {
      const [change] = /^POST \S+/.exec(String(bytes)) ?? [];
      if (change !== undefined && !tried.has(change)) {
        tried.add(change);
        isLost = true;
      }
      nodeSide.write(bytes);
    });
    nodeSide.on("data", (bytes) => (isLost ? browserSide.destroy() : browserSide.write(bytes)));
    browserSide.on("error", () => {}).on("close", () => nodeSide.destroy());
    nodeSide.on("error", () => {}).on("close", () => browserSide.destroy());
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  afterTest(() => void proxy.close());
  return (proxy.address() as AddressInfo).port;
}
