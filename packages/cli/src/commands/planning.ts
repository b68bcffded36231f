/**
 * `quipu cluster planner` pauses or resumes the planner, and `quipu cluster replicas` sets the number of replicas.
 * `quipu cluster autoscale` shows how many nodes the cluster wants, sets the limits, or runs a provider that adds and
 * removes nodes.
 */
import type { PlanningStatus } from "@quipu/cluster";
import { clusterNodesMax, QuipuError } from "@quipu/core";
import { Argument, Command } from "commander";
import { ClusterLink, clusterOf } from "./cluster-link.ts";
import { endpointOption, type NodeOptions, outputOption, printResult, wholeNumber, withRequest } from "./output.ts";

interface AutoscaleOptions extends NodeOptions {
  readonly min?: number;
  readonly max?: number;
  readonly scaleDownSeconds: number;
  readonly off: boolean;
  readonly provider?: string;
}

/**
 * The default of `--scale-down-seconds`. It is long, because copying shards costs more than keeping an idle node for a while.
 */
const calmSecondsDefault = 1_200;

export function plannerCommand(): Command {
  const command = new Command("planner")
    .description("pause or resume automatic shard moves and splits")
    .addArgument(new Argument("<STATE>", "off to pause, on to resume").choices(["on", "off"]));
  return withRequest(command, ([state]) => ({ type: "planner", isPaused: state === "off" }));
}

export function replicasCommand(): Command {
  const command = new Command("replicas")
    .description("set the number of replicas per shard")
    .argument("<N>", "1, 3, 5 or 7; in a datastore, 1 to 7", wholeNumber(1, 7));
  return withRequest<[number]>(command, ([count]) => ({ type: "replicas", count }));
}

export function autoscaleCommand(): Command {
  return new Command("autoscale")
    .description("show or configure autoscaling, or run a provider that adds and removes nodes")
    .option("--min <N>", "minimum number of nodes; at least the replica count", wholeNumber(1, clusterNodesMax))
    .option("--max <N>", "maximum number of nodes", wholeNumber(1, clusterNodesMax))
    .option(
      "--scale-down-seconds <SECONDS>",
      "with --min and --max: how long fewer nodes must suffice before scaling down",
      wholeNumber(1, 86_400),
      calmSecondsDefault,
    )
    .option("--off", "turn autoscaling off", false)
    .option("--provider <COMMAND>", "keep running, and call COMMAND add or COMMAND remove NAME to scale")
    .addOption(endpointOption("comma-separated HTTP addresses of one or more nodes; --provider discovers the others"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
The cluster derives its node count from load, memory and daily patterns, and
publishes it as quipu_nodes_wanted. See docs/operate/autoscaling.md.

Examples:
  quipu cluster autoscale --min 3 --max 9
  quipu cluster autoscale --provider ./provider.sh`,
    )
    .action(autoscale);
}

async function autoscale(options: AutoscaleOptions): Promise<void> {
  const { min, max, scaleDownSeconds, off, provider, endpoint, output } = options;
  if ((min === undefined) !== (max === undefined)) throw refuse("--min and --max must be used together");
  if (off && (min !== undefined || provider !== undefined)) throw refuse("--off cannot be combined with other options");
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
  if (present === null) return "autoscaling is off; to turn it on: quipu cluster autoscale --min 3 --max 9";
  const { min, max, wanted, reason } = present;
  return wanted === null
    ? `from ${min} to ${max} nodes; the cluster is measuring its load, so check again in a few seconds`
    : `the cluster wants ${wanted} nodes (from ${min} to ${max}): ${reason}`;
}

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", message);
}
