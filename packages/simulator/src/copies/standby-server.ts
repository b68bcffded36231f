/** The real standby on a spare machine, started as a server starts it. Its files survive the power cuts. */
import { notifyReplaced, Standby, type StandbyDirectory, standbyDirectory, StandbyFiles } from "@quipu/backup";
import { QuipuError, type Random, sleep } from "@quipu/core";
import { silentLog } from "@quipu/platform/process/log";
import { type Files, locationOn } from "../blobs.ts";
import { ClusterLink } from "../cluster/cluster-link.ts";
import type { LoadOptions } from "../cluster/load.ts";
import { SimulatedDisk } from "../disk.ts";
import { WatchedStore } from "../state-store.ts";
import { SpareMachine, type SpareNode } from "./spare-machine.ts";

const writeMsMax = 4;

export class StandbyServer {
  readonly machine: SpareMachine;
  /** True while the standby cannot reach the primary cluster. */
  isCutOff = false;
  /** The standby of the present process. Undefined if that process found a completed promotion. */
  standby: Standby | undefined;
  /** The node of the present process, once it serves after the promotion. */
  node: SpareNode | undefined;
  readonly #options: LoadOptions;
  /** The files at the top of the data directory. */
  readonly #marks: Files = new Map();
  readonly #copy: Files = new Map();
  /** The files of the copy after it was removed. A power cut may bring them back. */
  #removed: Files = new Map();

  constructor(options: LoadOptions, random: Random) {
    this.#options = options;
    this.machine = new SpareMachine(options, random, options.swarm.isInDatastore && options.seed % 2 === 0);
  }

  /** True if the files say that the standby has committed to a promotion. */
  get isPromoted(): boolean {
    const files = new StandbyFiles(this.#directory());
    return files.isBecomingPrimary || files.owner === "promoted";
  }

  /** Cuts the power, and starts a new process. */
  restart(): void {
    const { hosts, fail, trace, scheduler } = this.#options;
    this.machine.crash();
    const { clock, random } = this.machine;
    if (random.chance(1, 2)) for (const [name, bytes] of this.#removed) this.#copy.set(name, bytes);
    const link = new ClusterLink({ hosts, random, clock, isCut: () => this.isCutOff });
    const parts = { directory: this.#directory(), link, log: silentLog };
    const { owner } = new StandbyFiles(parts.directory);
    trace.add(`${scheduler.nowUs} a standby starts, its directory is of: ${owner}`);
    const openNode = async (): Promise<SpareNode["handler"]> => (this.node = await this.machine.startNode()).handler;
    this.node = this.standby = undefined;
    if (owner === "promoted") {
      openNode()
        .then(() => notifyReplaced(parts))
        .catch(fail);
      return;
    }
    this.standby = new Standby({
      ...{ ...parts, openNode, onFatal: fail },
      serve: () => undefined,
      onWaiting: () => undefined,
      notReady: () => new QuipuError("NOT_READY", "the standby has no state yet"),
    });
    this.standby.open();
  }

  #directory(): StandbyDirectory {
    const { machine } = this;
    const { clock, random } = machine;
    const request = async <Result>(action: () => Result): Promise<Result> => {
      await sleep(clock, random.below(writeMsMax));
      return await new Promise((resolve) => machine.complete(() => resolve(action())));
    };
    const scratch = new WatchedStore(new SimulatedDisk({ random, complete: (action) => machine.complete(action) }), {
      random,
      server: clock,
    });
    const location = locationOn(this.#copy, { clock, random, request });
    let loadMs = this.#options.swarm.standbyLoadMs;
    const get = (name: string): Promise<Uint8Array | undefined> => {
      if (name.startsWith("spool/")) this.#options.effects.count("spooled log read");
      if (loadMs === 0 || !name.includes("/state/")) return location.blobs.get(name);
      const loaded = sleep(clock, loadMs);
      loadMs = 0;
      return loaded.then(() => location.blobs.get(name));
    };
    return {
      scratchStore: () => scratch,
      path: "data",
      blobs: locationOn(this.#marks, { clock, random, request }).blobs,
      location: { ...location, blobs: { ...location.blobs, get } },
      exists: (name) => {
        const [top = "", file] = name.split("/");
        if (top !== standbyDirectory) return this.#marks.has(top);
        return file === undefined ? this.#copy.size > 0 : this.#copy.has(file);
      },
      restore: (backup, skip, isComplete) => machine.restore({ backup, skip, isComplete }),
      removeCopy: () =>
        request(() => {
          this.#removed = new Map(this.#copy);
          this.#copy.clear();
        }),
    };
  }
}
