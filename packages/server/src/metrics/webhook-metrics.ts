/** Metrics of the webhook: waiting, delivered and failed warnings. */
import { type Family, single } from "./families.ts";

export interface WebhookFigures {
  readonly waiting: number;
  readonly delivered: number;
  readonly failed: number;
  readonly givenUp: number;
}

export const webhookMetrics: readonly Family<WebhookFigures>[] = [
  single(
    "gauge",
    "quipu_webhook_waiting_warnings",
    "Warnings of rules that are not delivered yet, on shards that this node leads.",
    ({ waiting }) => waiting,
  ),
  {
    type: "counter",
    name: "quipu_webhook_attempts_total",
    help: "Attempts to deliver a warning, by result.",
    labelNames: ["result"],
    samples: ({ delivered, failed }) => [
      [{ result: "delivered" }, delivered],
      [{ result: "failed" }, failed],
    ],
  },
  single(
    "counter",
    "quipu_webhook_given_up_total",
    "Warnings that the receiver did not take in three days.",
    ({ givenUp }) => givenUp,
  ),
];
