/**
 * The events of the demo: the leader is killed and started again. Then the new leader is paused for some seconds, like
 * a machine that hangs.
 */
import type { LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { delay } from "@quipu/testkit/delay";
import type { Act } from "./acts.ts";

/** Several times longer than a cluster needs to elect another leader. */
const pauseMs = 3_000;
/** After this time, the cluster has recovered from an event. */
const settleMs = 1_500;

export function dramaActs(): readonly Act[] {
  let node: LocalNode | undefined;
  const present = (): LocalNode => {
    if (node === undefined) throw new Error("no event has happened before");
    return node;
  };
  return [
    {
      what: async (stage) => {
        node = await stage.leader();
        return `kill -9 ${node.name}, the leader`;
      },
      happen: async () => {
        await present().server.stop("SIGKILL");
        await delay(settleMs);
      },
    },
    {
      what: () => Promise.resolve(`${present().name} restarts`),
      happen: async (stage) => {
        await present().server.restart();
        await stage.whenWhole();
      },
    },
    {
      what: async (stage) => {
        node = await stage.leader();
        return `SIGSTOP pauses ${node.name}, the new leader, for ${pauseMs / 1000} s`;
      },
      happen: async (stage) => {
        present().server.signal("SIGSTOP");
        await delay(pauseMs);
        present().server.signal("SIGCONT");
        await stage.whenWhole();
      },
    },
  ];
}
