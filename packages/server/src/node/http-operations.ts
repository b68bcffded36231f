/** The functions through which the HTTP server operates and inspects a node. */
import type { PromotionWatch } from "@quipu/backup";
import { QuipuError } from "@quipu/core";
import type { HttpServerOptions } from "../http/http-server.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import type { SettingsController } from "../shared-settings/settings-controller.ts";
import type { Phase } from "./node-status.ts";

export function operationsOf(
  runtime: NodeRuntime,
  promotion: PromotionWatch,
  settings: SettingsController,
  phase: () => Phase,
): Pick<
  HttpServerOptions,
  "operate" | "transactions" | "backup" | "watched" | "allowedHosts" | "isClosed" | "isStopping" | "lineage"
> {
  return {
    allowedHosts: () => settings.get("allowed-hosts") ?? [],
    isClosed: () => phase() === "starting" && (runtime.backup !== undefined || runtime.isServing),
    isStopping: () => phase() === "stopping",
    operate: async (request) => {
      if (request.type === "retire") {
        const text = await promotion.retire(request.cluster, request.by);
        // The standby asks next for the nodes that have entered before the notice.
        await runtime.inDatastore?.datastore.topology.sync();
        return { text };
      }
      const isResumed = request.type === "promoteStandby" && promotion.sinceMs !== undefined;
      return isResumed ? { text: await promotion.resume(request.force) } : await runtime.operate(request);
    },
    transactions: () => transactionsOf(runtime, phase()),
    lineage: () => runtime.lineage,
    backup: () => runtime.backup,
    watched: () => runtime.watched,
  };
}

function transactionsOf(runtime: NodeRuntime, phase: Phase): NodeRuntime["transactions"] {
  if (phase !== "starting") return runtime.transactions;
  // Do not answer with an empty list: other nodes may know of transactions.
  throw new QuipuError(
    "OVERLOADED",
    "this node is still starting and cannot list transactions yet; try another node, or retry later (see quipu status)",
  );
}
