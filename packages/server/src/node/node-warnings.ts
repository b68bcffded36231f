/** Connects the webhook to a node: gives it the shards that the node leads, and a way to record deliveries. */
import { type Clock, QuipuError } from "@quipu/core";
import { submit } from "@quipu/shard";
import type { Configuration } from "../config/settings.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import { externalLogBackendOf } from "../engines/external-log-backend.ts";
import { SendingTurn } from "../webhook/sending-turn.ts";
import type { WarnedMachine } from "../webhook/shard-delivery.ts";
import type { WebhookOptions } from "../webhook/webhook.ts";

export function warningsOf(
  runtime: NodeRuntime,
  configuration: Configuration,
  clock: Clock,
): Pick<WebhookOptions, "led" | "submit" | "isOurTurn"> {
  const turn = externalLogBackendOf(configuration) && new SendingTurn(runtime.handler, clock);
  return {
    isOurTurn: turn && (() => turn.isOurs()),
    led() {
      const led = new Map<number, WarnedMachine>();
      for (const shard of runtime.watched?.map.shards ?? []) {
        const machine = runtime.leads(shard) ? runtime.watched?.machineOf(shard) : undefined;
        // Skip a shard that is being split, since its warnings are moving to the new shard.
        if (machine?.isSplitting === false) led.set(shard, machine);
      }
      return led;
    },
    async submit(operation) {
      const { outcome } = await submit(runtime.handler, operation);
      if (outcome.type === "error") throw new QuipuError(outcome.code, "the shard did not note what was delivered");
    },
  };
}
