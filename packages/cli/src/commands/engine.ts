/** `quipu engine …`: shows which engine stores the log, and moves the log to another one while clients write. */
import type { NodeStatus } from "@quipu/cluster";
import { engineDescriptions, type EngineName, engineNames, notAnEngine } from "@quipu/core";
import { Command, InvalidArgumentError } from "commander";
import { fetchStatus } from "quipudb/admin/endpoint";
import { nodeCommand, type NodeOptions, printResult, withRequest } from "./output.ts";

export function engineCommand(): Command {
  const command = new Command("engine").description("show or switch the log engine").addHelpText(
    "after",
    `
See docs/operate/engines.md. Engines do not apply to clusters in a datastore.

Examples:
  quipu engine list
  quipu engine switch multi-paxos`,
  );
  command.addCommand(listCommand());
  command.addCommand(switchCommand());
  return command;
}

function listCommand(): Command {
  return nodeCommand("list", "list the engines and each shard's log segments").action(
    async ({ endpoint, output }: NodeOptions) => {
      const { shards, cluster } = await fetchStatus(endpoint, process.env);
      const present = shards.map(({ chain }) => chain.at(-1)?.engine);
      const engines = engineNames.map((name) => ({
        name,
        description: engineDescriptions[name],
        isPresent: present.includes(name),
      }));
      const document = { engines, shards: shards.map(({ shard, chain }) => ({ shard, chain })) };
      const fixed = cluster?.datastore && `the log is in the datastore ${cluster.datastore} and cannot be switched`;
      printResult(output, document, () => fixed ?? describe(document));
    },
  );
}

interface EngineList {
  readonly engines: readonly { readonly name: string; readonly description: string; readonly isPresent: boolean }[];
  readonly shards: readonly { readonly shard: number; readonly chain: NodeStatus["chain"] }[];
}

function describe({ engines, shards }: EngineList): string {
  const width = Math.max(...engines.map(({ name }) => name.length));
  const lines = engines.map(
    ({ name, description, isPresent }) => `${isPresent ? "*" : " "} ${name.padEnd(width)}  ${description}`,
  );
  if (shards.length > 1) return [...lines, "", ...shards.map(describeShard)].join("\n");
  for (const { shard, chain } of shards) {
    lines.push("", `shard ${shard}: ${chain.length} ${chain.length === 1 ? "segment" : "segments"}`);
    for (const { base, end, engine } of chain) {
      const range = end === null ? `from ${base} on` : `from ${base} to before ${end}, sealed`;
      lines.push(`  ${engine.padEnd(width)}  ${range}`);
    }
  }
  return lines.join("\n");
}

/** With many shards, each takes one line. */
function describeShard({ shard, chain }: EngineList["shards"][number]): string {
  const segments = chain.map(
    ({ base, end, engine }) => `${engine} from ${base}${end === null ? " on" : ` to before ${end}`}`,
  );
  return `shard ${String(shard).padStart(4)}: ${segments.join(", ")}`;
}

/** Parses the name of an engine on a command line. */
export function parseEngine(text: string): EngineName {
  const engine = engineNames.find((name) => name === text);
  if (engine === undefined) throw new InvalidArgumentError(notAnEngine(text));
  return engine;
}

function switchCommand(): Command {
  const command = new Command("switch")
    .description("move the log to another engine without downtime")
    .argument("<ENGINE>", engineNames.join("|"), parseEngine)
    .addHelpText(
      "after",
      `
Writes pause for a few milliseconds, and no acknowledged change is lost or
applied twice. To move into a datastore, see docs/operate/standby-clusters.md.`,
    );
  return withRequest<[EngineName], object>(command, ([engine]) => ({ type: "switchEngine", engine }));
}
