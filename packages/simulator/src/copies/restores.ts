/**
 * Makes backups while clients transfer money, and copies the archive as a loss of the cluster would leave it. After the
 * run it restores them as `quipu restore` does, starts a node on each, and audits the bank there.
 */
import {
  BackupFiles,
  chunksOfPart,
  createBackup,
  exportBackup,
  parseTime,
  readHistory,
  recordsOf,
  RestoreChoice,
  type RestoreSelector,
  type StoredBackup,
  verifyBackup,
} from "@quipu/backup";
import { QuipuError, type Random, SeededRandom, sleep } from "@quipu/core";
import { check } from "../failure.ts";
import { hasUnsplitFiles } from "../state-store.ts";
import { type ExportedEntry, readBehindCut, readRecordId } from "@quipu/state";
import { importOperations } from "@quipu/state/testing";
import { type Files, locationOn } from "../blobs.ts";
import type { SimulatedArchive } from "../cluster/archive-location.ts";
import { ClusterLink } from "../cluster/cluster-link.ts";
import type { LoadOptions } from "../cluster/load.ts";
import type { ClusterService } from "../cluster/service.ts";
import type { ModelEnsemble } from "../external/model-service.ts";
import { outcomeText } from "../text.ts";
import type { Asker } from "../workloads/asker.ts";
import type { BankWorkload } from "../workloads/bank.ts";
import { invoiceSkip } from "../workloads/invoices.ts";
import type { MixedWorkload } from "../workloads/workload.ts";
import { SpareMachine, type SpareNode } from "./spare-machine.ts";

export interface CopyOptions extends LoadOptions {
  readonly asker: Asker;
  readonly isOver: () => boolean;
  readonly workloads: readonly MixedWorkload[];
}

/** The longest pause between two copies. */
const pauseUs = 100_000;
/** The most backups that one run restores. Each costs the start of a node. */
const restoresMax = 8;
/** The most dumps that one run adopts. */
const adoptionsMax = 2;
/** The most histories that one run reads. Each replays the archive. */
const historiesMax = 4;
/** An arbitrary constant that derives a separate random stream. */
const backupSeed = 0xbac1;

interface MadeBackup {
  readonly id: string;
  readonly files: Files;
  /** The bounds of the bank's total while the backup was made. */
  readonly least: number;
  readonly most: number;
  readonly lateFinishes: number;
}

type Selector = Pick<RestoreSelector, "at" | "backup">;

/** Calls `copy` when the bank is open, and again after pauses until the clients have stopped. */
export async function copyRepeatedly(
  { asker, isOver }: CopyOptions,
  bank: BankWorkload,
  copy: () => Promise<void> | void,
): Promise<void> {
  while (!bank.isOpen) await asker.pause(pauseUs);
  do {
    await copy();
    await asker.pause(pauseUs);
  } while (!isOver());
}

export class Restores {
  readonly #options: CopyOptions;
  readonly #random: Random;
  /** The files of the backups that operators have made. */
  readonly #backups: Files = new Map();
  #damagedFiles: Files | undefined;

  constructor(options: CopyOptions) {
    this.#options = options;
    this.#random = new SeededRandom((options.seed ^ backupSeed) >>> 0);
  }

  /** The latest log time of any shard. A restore to a later moment has everything that is acknowledged by now. */
  get logTimeMs(): number {
    return Math.max(...this.#options.histories.map(({ logTimeMs }) => logTimeMs));
  }

  /** Makes one backup after another, and has some of them restored. */
  async backUp(bank: BankWorkload): Promise<void> {
    const { hosts, effects, epilogue } = this.#options;
    const random = this.#random;
    const { clock } = new SpareMachine(this.#options, random);
    const made: MadeBackup[] = [];
    // Each restore is a task with its own time limit: its node may need a minute to trust its clock.
    for (let at = 0; at < restoresMax; at++) {
      epilogue.add("the restore of a backup", async () => {
        const backup = made.toSorted((left, right) => right.lateFinishes - left.lateFinishes)[at];
        if (backup === undefined) return;
        const { id, files, least, most } = backup;
        await this.#restore(files, { backup: id }, false, async (machine, node) => {
          bank.checkBalances(await machine.read(node, bank.accounts), least, most, `the restored backup ${id}`);
          effects.count("backup restored");
        });
        for (const [name, bytes] of files) this.#backups.set(name, bytes);
      });
    }
    epilogue.add("the export of a backup", async () => {
      const backup = made[random.below(Math.max(1, made.length))];
      if (backup !== undefined) await this.#export(backup, bank);
    });
    await copyRepeatedly(this.#options, bank, async () => {
      const { least } = bank;
      const files: Files = new Map();
      const writer = new BackupFiles(locationOn(files, { clock, random })).create();
      try {
        const { cutMs } = await createBackup(new ClusterLink({ hosts, random, clock }), writer);
        made.push({ id: writer.id, files, least, most: bank.most, lateFinishes: lateFinishesIn(files, cutMs) });
      } catch (error) {
        // A node was unavailable, or a shard was split or merged meanwhile.
        if (!(error instanceof QuipuError)) throw error;
      }
    });
  }

  /** Exports a backup as `quipu export` does, imports it into a new node, and audits the bank there. */
  async #export({ id, files, least, most }: MadeBackup, bank: BankWorkload): Promise<void> {
    const { effects, workloads, swarm } = this.#options;
    // The entries of a slot are one command, which the tiny frames of some runs can't hold.
    const frameBytesMax = Math.max(swarm.frameBytesMax, 256 * 1024);
    const roomy = { ...swarm, frameBytesMax, segmentBytes: Math.max(swarm.segmentBytes, 3 * frameBytesMax) };
    const machine = new SpareMachine({ ...this.#options, swarm: roomy }, this.#random);
    const backup = await new BackupFiles(locationOn(files, machine)).open(id);
    const entries: ExportedEntry[] = [];
    let shared: Parameters<typeof importOperations>[0] = { rules: [], scripts: [], shared: [] };
    await exportBackup(backup, {
      begin: (cluster) => Promise.resolve(void (shared = cluster)),
      write: (some) => Promise.resolve(void entries.push(...some)),
    });
    const node = await machine.startNode();
    for (const operation of importOperations(shared, entries, { exportedAtMs: backup.description.cutMs })) {
      const outcome = await machine.ask(node.handler, operation);
      const isWhole = outcome.type !== "error" && (outcome.type !== "array" || outcome.items.length === 0);
      check(isWhole, "acknowledged-lost", () => `${operation.type} of an export answered ${outcomeText(outcome)}`);
    }
    bank.checkBalances(await machine.read(node, bank.accounts), least, most, `the export of backup ${id}`);
    for (const each of workloads) await each.checkCopy?.((read) => machine.ask(node.handler, read), "export");
    effects.count("export imported");
    machine.crash();
  }

  /** Dumps the datastore again and again, and has a few of the dumps adopted. */
  async dump(service: ClusterService, bank: BankWorkload): Promise<void> {
    const { effects, epilogue, workloads } = this.#options;
    const dumps: { readonly dump: ModelEnsemble; readonly least: number; readonly most: number }[] = [];
    let count = 0;
    epilogue.add("dumps", async () => {
      for (const { dump, least, most } of dumps) {
        const machine = new SpareMachine(this.#options, this.#random, true);
        await machine.adopt(dump);
        const node = await machine.startNode();
        bank.checkBalances(await machine.read(node, bank.accounts), least, most, "an adopted dump");
        for (const each of workloads) await each.checkCopy?.((read) => machine.ask(node.handler, read), "restore");
        await machine.checkWrite(node);
        effects.count("dump adopted");
        machine.crash();
      }
    });
    await copyRepeatedly(this.#options, bank, () => {
      // Each moment is equally likely to be kept.
      const place = count < adoptionsMax ? count : this.#random.below(count + 1);
      if (place < adoptionsMax) dumps[place] = { dump: service.dump(), least: bank.least, most: bank.most };
      count += 1;
    });
  }

  /**
   * Notes what the bank has at each log time. After the run, it restores the archive as it was at a random moment, and
   * the final archive with a damaged file, up to a random moment. Either may end early, but must be right up to there.
   */
  async watchArchive(archive: SimulatedArchive, bank: BankWorkload): Promise<void> {
    const { effects, epilogue } = this.#options;
    const random = this.#random;
    const totals: { readonly timeMs: number; readonly least: number }[] = [];
    let interrupted: Files = new Map();
    await copyRepeatedly(this.#options, bank, () => {
      totals.push({ timeMs: this.logTimeMs, least: bank.least });
      // Later moments are more likely, because the archive begins late.
      if (random.below(totals.length) < 3) interrupted = new Map(archive.files);
    });
    const audit = async (machine: SpareMachine, node: SpareNode, cutMs: number): Promise<void> => {
      const least = totals.findLast(({ timeMs }) => timeMs < cutMs)?.least;
      if (least === undefined) return;
      bank.checkBalances(await machine.read(node, bank.accounts), least, bank.most, `the archive up to ${cutMs}`);
      effects.count("earlier moment restored");
    };
    epilogue.add("earlier moments of the archive", async () => {
      await this.#restore(interrupted, {}, true, audit);
      const at = Math.ceil(totals[random.below(Math.max(1, totals.length))]?.timeMs ?? 0) + 1;
      await this.#restore(this.#damaged(new Map([...archive.files, ...this.#backups])), { at }, true, audit);
    });
  }

  /**
   * Restores the archive of a cluster that has healed. `checkAll` gets the node if the restore reaches beyond
   * `lastChangeMs`; the clock of a leader may be too far behind for that.
   */
  async restoreAll(
    archive: SimulatedArchive,
    lastChangeMs: number,
    checkAll: (node: SpareNode) => void,
  ): Promise<void> {
    const { effects, swarm } = this.#options;
    // A shard whose log time is far behind that of others counts as a missing file. So does the reach of a shard
    // that the planner has split off just before the end of the run.
    const mayRefuse = effects.get("archive complete") === 0 || swarm.wallJumps > 0 || archive.lacksReach;
    await this.#restore(archive.files, {}, mayRefuse, async ({ clock }, node, cutMs) => {
      if (cutMs <= lastChangeMs) return;
      for (let seconds = 0; node.machines.some(hasUnsplitFiles); seconds++) {
        check(seconds < 20, "archive", () => "a restored node keeps files from before a split");
        await sleep(clock, 1_000);
      }
      checkAll(node);
      effects.count("whole archive restored");
    });
  }

  /** Reads histories as `quipu history` does. The archive is whole, so each leads to the key's value without a gap. */
  async checkHistories(archive: SimulatedArchive, values: ReadonlyMap<Uint8Array, number>): Promise<void> {
    const { effects, failpoints } = this.#options;
    const machine = new SpareMachine(this.#options, this.#random);
    const location = { ...locationOn(archive.files, machine), name: "the bucket" };
    for (const [key, expected] of [...values].slice(0, historiesMax)) {
      const { value, changes } = await readHistory(location, {
        database: failpoints.copies === "history-of-another-database" ? 1 : 0,
        key,
        sinceMs: 0,
        untilMs: Infinity,
        limit: Infinity,
      });
      const name = `the history of ${new TextDecoder().decode(key)}`;
      check(Number(value) === expected, "history", () => `${name} ends at ${String(value)}, not at ${expected}`);
      check(
        changes.every(({ cause }) => cause.type !== "unknown"),
        "history",
        () => `${name} has a gap`,
      );
      if (effects.get("restored across a merge") > 0) effects.count("history read across a merge");
    }
  }

  /** Removes one file, or flips a bit in it. */
  #damaged(files: Files): Files {
    const random = this.#random;
    const [name, bytes] = [...files][random.below(Math.max(1, files.size))] ?? [];
    if (name === undefined || bytes === undefined) return files;
    const at = random.below(bytes.length);
    const changed = Uint8Array.from(bytes, (byte, index) => (index === at ? byte ^ 1 : byte));
    if (random.chance(1, 2)) files.delete(name);
    else files.set(name, changed);
    return (this.#damagedFiles = files);
  }

  /** Restores, starts a node and has it checked. If the restore may refuse and does, it follows the advice in the error. */
  async #restore(
    files: Files,
    selector: Selector,
    mayRefuse: boolean,
    checkNode: (machine: SpareMachine, node: SpareNode, cutMs: number) => Promise<void> | void,
  ): Promise<void> {
    const { trace, effects, swarm } = this.#options;
    const machine = new SpareMachine(this.#options, this.#random, swarm.isInDatastore);
    const choice = new RestoreChoice(locationOn(files, machine), { from: "the bucket", ...selector });
    let cutMs: number;
    let restored: StoredBackup | undefined;
    try {
      ({ cutMs } = await choice.use(({ backup, later }) =>
        machine.restore({ backup: (restored = backup), later, skip: invoiceSkip, mayRaiseLevel: true }),
      ));
    } catch (error) {
      if (!mayRefuse || !(error instanceof QuipuError)) throw error;
      trace.add(`the restore of ${JSON.stringify(selector)} is refused: ${error.code}`);
      const advised = adviceOf(error);
      const isNew = advised !== undefined && JSON.stringify(advised) !== JSON.stringify(selector);
      return isNew ? await this.#restore(files, advised, true, checkNode) : undefined;
    }
    trace.add(`restored ${JSON.stringify(selector)} up to ${cutMs}`);
    // A restore that has ended must be durable.
    machine.crash();
    const node = await machine.startNode();
    await checkNode(machine, node, cutMs);
    for (const each of this.#options.workloads)
      await each.checkCopy?.((read) => machine.ask(node.handler, read), "restore");
    await machine.checkWrite(node);
    // A restore may have got a damaged file intact from another backup, which a verification does not read.
    if (swarm.merges > 0 && restored !== undefined && files !== this.#damagedFiles) await verifyBackup(restored);
    if (restored?.description.shards.some(({ shard }) => node.machines[shard] === undefined) === true)
      effects.count("restored across a merge");
    machine.crash();
  }
}

/**
 * Counts the finishes of transactions that are behind the cut in their log, but before it by their coordinator's clock.
 * They are the hardest to restore, because another shard may have forgotten their decision by the cut.
 */
function lateFinishesIn(files: Files, cutMs: number): number {
  const shardsBehindCut = new Set<string>();
  let count = 0;
  for (const [name, bytes] of files) {
    const [shard = "", piece] = name.split("/log-");
    if (piece === undefined) continue;
    for (const [, record] of [...chunksOfPart(name, bytes, undefined)].flatMap((chunk) => [...recordsOf(chunk)])) {
      if ((readRecordId(record)?.stampMs ?? 0) > cutMs) shardsBehindCut.add(shard);
      else if (shardsBehindCut.has(shard)) count += readBehindCut(record, cutMs).finishes.length;
    }
  }
  return count;
}

/** Returns the backup or the moment that a refusal tells the operator to name. */
function adviceOf({ message }: QuipuError): Selector | undefined {
  const backup = /--backup (\w+-\w+)/.exec(message)?.[1];
  const moment = /(?:--at|closest earlier restore point is|earliest restore point is) (\S+Z)/.exec(message)?.[1];
  if (backup !== undefined) return { backup };
  return moment === undefined ? undefined : { at: parseTime(moment) };
}
