/** `quipu transactions`: lists the cross-shard transactions in progress, and resolves one manually. */
import type { ClusterAnswer } from "@quipu/cluster";
import { formatTable } from "@quipu/platform/terminal/table";
import type { ListedTransaction } from "@quipu/shard";
import { Command } from "commander";
import { askNode, nodeCommand, type NodeOptions, printResult } from "./output.ts";

export function transactionsCommand(): Command {
  const command = nodeCommand("transactions", "list cross-shard transactions in progress")
    .addHelpText(
      "after",
      `
If a coordinator fails, other nodes resolve its transactions within five seconds
of their start. One that stays longer involves a shard with no majority: see
quipu shards.

Examples:
  quipu transactions resolve 1203-2-7-4711`,
    )
    .action(async ({ endpoint, output }: NodeOptions) => {
      const document = await askNode<{ transactions: ListedTransaction[] }>(endpoint, "GET", "/v1/transactions");
      printResult(output, document, () => describe(document.transactions));
    });
  command.addCommand(
    new Command("resolve")
      .description("complete a committed transaction now, or abort an uncommitted one")
      .argument("<ID>", "transaction ID from quipu transactions")
      .action(async (id: string, _: unknown, self: Command) => {
        const { endpoint, output } = self.optsWithGlobals<NodeOptions>();
        const path = `/v1/transactions/${encodeURIComponent(id)}:resolve`;
        const answer = await askNode<ClusterAnswer>(endpoint, "POST", path, {});
        printResult(output, answer, () => answer.text);
      }),
  );
  return command;
}

function describe(transactions: readonly ListedTransaction[]): string {
  if (transactions.length === 0) return "no transactions in progress";
  return formatTable(
    ["id", "state", { right: "phases" }, { right: "age" }, { right: "deadline" }, "shards"],
    transactions.map(({ id, state, protocol, ageMs, remainingMs, participants }) => [
      id,
      state,
      protocol === "two" ? "2" : "3",
      seconds(ageMs),
      remainingMs < 0 ? `${seconds(-remainingMs)} ago` : `in ${seconds(remainingMs)}`,
      describeShards(participants),
    ]),
  );
}

/**
 * Lists up to four shards with their states. With more, lists the primary shard and the number of other shards in each
 * state.
 */
function describeShards(participants: ListedTransaction["participants"]): string {
  const texts = participants.map(({ shard, isPrimary, state }) => `${shard}${isPrimary ? "*" : ""} ${state ?? "-"}`);
  if (texts.length <= 4) return texts.join(", ");
  const counts = new Map<string, number>();
  for (const { state } of participants.slice(1)) counts.set(state ?? "-", (counts.get(state ?? "-") ?? 0) + 1);
  return [texts[0], ...[...counts].map(([state, count]) => `${count} others ${state}`)].join(", ");
}

function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`;
}
