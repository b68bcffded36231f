/** Draws a cluster that grows: one line for each node with the shards that it has and leads, and the load above. */
import type { ClusterStatus } from "@quipu/cluster";
import type { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import type { ProgressOutput } from "@quipu/platform/terminal/progress";
import { Screen } from "@quipu/platform/terminal/screen";
import { formatCount } from "@quipu/platform/terminal/table";
import type { GrowthLoad } from "./growth-load.ts";

const drawIntervalMs = 500;
/** Callers for each character of the bar. */
const callersPerMark = 4;

export class GrowthPicture {
  readonly #cluster: LocalCluster;
  readonly #load: GrowthLoad;
  readonly #screen: Screen;
  readonly #timer: NodeJS.Timeout;
  #lastAdded = 0;
  #lastMs = performance.now();
  #isDrawing = false;

  constructor(cluster: LocalCluster, load: GrowthLoad, output: ProgressOutput) {
    this.#cluster = cluster;
    this.#load = load;
    this.#screen = new Screen(output);
    this.#timer = setInterval(() => void this.#draw(), drawIntervalMs);
  }

  note(text: string): void {
    this.#screen.note(text);
  }

  end(): void {
    clearInterval(this.#timer);
    this.#screen.end();
  }

  async #draw(): Promise<void> {
    if (this.#isDrawing || !this.#screen.isLive) return;
    this.#isDrawing = true;
    const status = await this.#cluster.status();
    const { added, wanted, failures } = this.#load;
    const nowMs = performance.now();
    const perSecond = Math.round(((added - this.#lastAdded) * 1000) / (nowMs - this.#lastMs));
    this.#lastAdded = added;
    this.#lastMs = nowMs;
    const load = `${"▇".repeat(Math.ceil(wanted / callersPerMark))} ${wanted} callers, ${formatCount(perSecond)} additions/s`;
    const nodes = this.#cluster.nodes.filter(({ server }) => server.isRunning).map(({ name }) => name);
    const cluster = status?.cluster ?? undefined;
    const lines = cluster === undefined ? [] : nodes.map((name) => nodeLine(name, cluster));
    this.#screen.show([load, ...lines, `${formatCount(added)} succeeded, ${failures.length} failed`].join("\n"));
    this.#isDrawing = false;
  }
}

/** `n2  ■□·■`: leads a shard, has a replica, has none. */
function nodeLine(name: string, { shards, nodes }: ClusterStatus): string {
  const marks = shards.map(({ leader, replicas }) => (leader === name ? "■" : replicas.includes(name) ? "□" : "·"));
  const isReady = nodes.find((node) => node.name === name)?.isReady === true;
  return `${name.padEnd(4)}${marks.join("")}${isReady ? "" : "  starting"}`;
}
