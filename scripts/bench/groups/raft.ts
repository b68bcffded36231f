/** Group `raft`: the pure cores in memory, Multi-Paxos beside Raft. Needs no server. */
import { spread } from "../pairs.ts";
import { type CoreLoad, type CoreRates, measureCore } from "../cores.ts";
import { type BenchOptions, print, thousands } from "../report.ts";

/** Number of clients, and of records in each proposal. */
const coreLoads = [
  [1, 1],
  [64, 1],
  [4096, 1],
  [64, 100],
] as const;

export function benchmarkCores({ pairs, scale }: BenchOptions): void {
  const loads = coreLoads.flatMap(([clients, entriesPerProposal]) =>
    [16, 200].flatMap((recordBytes) =>
      [false, true].flatMap((encoded) =>
        (["raft", "multi-paxos"] as const).map((core): CoreLoad => ({
          core,
          clients,
          entriesPerProposal,
          recordBytes,
          encoded,
        })),
      ),
    ),
  );
  print("\n### The cores: three members in memory, one thread, writes durable at once\n");
  print("| core | clients × records per proposal | record | entries per CPU s: median (range) | messages per CPU s |");
  print("|---|---|--:|--:|--:|");
  // A warm-up with all loads, because code that is compiled for one of them is slow for the next.
  const rounds = Array.from({ length: pairs + 1 }, () => loads.map((load) => measureCore(load, scale))).slice(1);
  for (const [index, { core, clients, entriesPerProposal, recordBytes, encoded }] of loads.entries()) {
    const rates = rounds.map((round) => round[index] as CoreRates);
    const entries = thousands(spread(rates.map((rate) => rate.entriesPerSecond)));
    const messages = thousands(spread(rates.map((rate) => rate.messagesPerSecond)));
    const name = `${clients} × ${entriesPerProposal}${encoded ? ", through frames" : ""}`;
    print(`| ${core} | ${name} | ${recordBytes} B | ${entries} | ${messages} |`);
  }
}
