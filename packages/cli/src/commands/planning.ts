/**
 * `quipu cluster planner` pauses or resumes the planner, and `quipu cluster replicas` sets the number of replicas.
 * `quipu cluster autoscale` shows how many nodes the cluster wants, sets the limits, or runs a provider that adds and
 * removes nodes.
 */
import type { PlanningStatus } from "@quipu/cluster";
import { clusterNodesMax, QuipuError } from "@quipu/core";
import { Argument, Command } from "commander";
import { ClusterLink, clusterOf } from "./cluster-link.ts";
import { endpointOption, type OutputForm, outputOption, printResult, wholeNumber, withRequest } from "./output.ts";

interface AutoscaleOptions {
  readonly min?: number;
  readonly max?: number;
  readonly scaleDownSeconds: number;
  readonly off: boolean;
  readonly provider?: string;
  readonly endpoint: string;
  readonly output: OutputForm;
}

/**
 * The default of `--scale-down-seconds`. It is long, because copying shards costs more than keeping an idle node for a while.
 */
const calmSecondsDefault = 1_200;

export function plannerCommand(): Command {
  const command = new Command("planner")
    .description("pause the planner, which moves and splits shards by itself, or let it go on")
    .addArgument(new Argument("<STATE>", "off: nothing moves by itself; on: it goes on").choices(["on", "off"]));
  return withRequest(command, ([state]) => ({ type: "planner", isPaused: state === "off" }));
}

export function replicasCommand(): Command {
  const command = new Command("replicas")
    .description("set how many nodes have each shard, in a cluster with more nodes than that")
    .argument("<N>", "1, 3, 5 or 7, so that a majority is clear; in a datastore, 1 to 7", wholeNumber(1, 7));
  return withRequest<[number]>(command, ([count]) => ({ type: "replicas", count }));
}

export function autoscaleCommand(): Command {
  return new Command("autoscale")
    .description("show how many nodes the cluster wants, and why; set the limits; or get and give back nodes")
    .option("--min <N>", "fewest nodes; at least as many as a shard has replicas", wholeNumber(1, clusterNodesMax))
    .option("--max <N>", "most nodes", wholeNumber(1, clusterNodesMax))
    .option(
      "--scale-down-seconds <N>",
      "with --min and --max: how long fewer nodes must be enough before one is given back",
      wholeNumber(1, 86_400),
      calmSecondsDefault,
    )
    .option("--off", "the cluster no longer says how many nodes it wants", false)
    .option(
      "--provider <COMMAND>",
      "run until stopped, and call COMMAND add to get a node, COMMAND remove NAME to give back an empty one",
    )
    .addOption(endpointOption("HTTP address of one or more nodes, separated by commas; --provider finds the others"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
The cluster looks at how busy its nodes are, at their memory, and at what the day usually brings next. It publishes the number as the
metric quipu_nodes_wanted, which other autoscalers can follow: docs/operate/autoscaling.md.

Examples:
  quipu cluster autoscale --min 3 --max 9
  quipu cluster autoscale
  quipu cluster autoscale --provider ./provider.sh`,
    )
    .action(autoscale);
}

async function autoscale(options: AutoscaleOptions): Promise<void> {
  const { min, max, scaleDownSeconds, off, provider, endpoint, output } = options;
  if ((min === undefined) !== (max === undefined)) throw refuse("--min and --max go together");
  if (off && (min !== undefined || provider !== undefined)) throw refuse("--off goes with no other option");
  const link = new ClusterLink(endpoint, process.env);
  const limits = min === undefined || max === undefined ? null : { min, max, scaleDownSeconds };
  if (off || limits !== null) {
    const answer = await link.ask({ type: "autoscale", limits });
    printResult(output, answer, () => answer.text);
  } else if (provider === undefined) {
    const { planning } = await clusterOf(link);
    printResult(output, planning.autoscale, () => describe(planning));
  }
  if (provider === undefined) return;
  const { runProvisioner } = await import("./run-provisioner.ts");
  await runProvisioner(provider, link);
}

function describe({ autoscale: present }: PlanningStatus): string {
  if (present === null)
    return "the cluster was not asked how many nodes it wants: quipu cluster autoscale --min 3 --max 9";
  const { min, max, wanted, reason } = present;
  return wanted === null
    ? `from ${min} to ${max} nodes; the cluster looks at its load, ask again in some seconds`
    : `the cluster wants ${wanted} nodes (from ${min} to ${max}): ${reason}`;
}

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", message);
}
