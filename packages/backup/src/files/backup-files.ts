/**
 * Reads and writes backups in a directory or bucket:
 *
 *     backups/ID              the manifest, which describes the backup and lists its parts. It is written last
 *     parts/ID/NAME/000000 …  the data
 *
 * A state file is stored once. Later backups list its parts under the id of the backup that wrote them, and the parts stay
 * until no manifest lists them.
 *
 * A backup exists only once its manifest does. An id begins with the date on the machine that made the backup. That
 * date is only for people: backups are ordered by their log positions.
 */
import { isStoredMap } from "@quipu/cluster";
import { dateMsMax, fromEarlyBuild, hasCode, invalidConfiguration, isVersionError, QuipuError } from "@quipu/core";
import { checkpointSchema, filesOf } from "@quipu/store";
import { z } from "zod";
import { type BackupLocation, parseTime, randomBytes, timeText } from "../common/context.ts";
import {
  type BackupDescription,
  type BackupSink,
  type Chunks,
  stateName,
  type StoredBackup,
} from "../format/backup.ts";
import {
  chunksOfPart,
  damaged,
  isEncrypted,
  jsonOf,
  PartWriter,
  putPart,
  streamOfPart,
} from "../format/part-format.ts";

/** The size at which a part is closed. A whole part is in memory while it is written or read. */
const partBytesMax = 16 * 1024 * 1024;

/** The number of manifests read in parallel. A store may take 50 ms for each. */
const manifestsAtOnce = 16;

const manifests = "backups/";
const idPattern = /^\d{8}T\d{6}Z-[0-9a-f]{6}$/;
const partPattern = /^parts\/([^/]+)(?:\/[a-z0-9-]+)+$/;
const statePartPattern = /^parts\/[0-9TZa-f-]+\/state\/[0-9a-f]{64}\/\d+$/;
/** The most files of a shard that a backup takes over, the largest first. Their names must fit into a URL. */
const reusedMax = 128;

/** One data file of a backup. It exceeds {@link partBytesMax} by at most one chunk. */
interface Part {
  readonly name: string;
  readonly bytes: number;
}

export interface BackupManifest {
  /** The version of Quipu that wrote the backup. */
  readonly version: string;
  /** The time at which the backup began. The cut is in log time, which may lag for a while after a start. */
  readonly createdAt: string;
  readonly description: BackupDescription;
  readonly parts: readonly Part[];
}

const count = z.number().int().min(0);
/** A cluster id. Its characters are restricted because it becomes part of file names. */
const clusterId = z.string().regex(/^[0-9a-z-]{1,64}$/);
const manifestSchema: z.ZodType<BackupManifest> = z.object({
  version: z.string(),
  createdAt: z.iso.datetime(),
  description: z.object({
    cluster: clusterId,
    ancestors: z.array(clusterId).optional(),
    cutMs: count.max(dateMsMax),
    map: z.custom<BackupDescription["map"]>(isStoredMap),
    shards: z.array(
      checkpointSchema.and(z.object({ shard: count, keys: count.optional(), hasOnlyUp: z.boolean().optional() })),
    ),
  }),
  parts: z.array(z.object({ name: z.string(), bytes: count })),
});

const earlyManifestSchema = z.object({ version: z.string().startsWith("0.") });

export interface ListedBackup extends BackupManifest {
  readonly id: string;
}

/** All complete backups in a directory or bucket. */
export interface Catalog {
  /** The backups of each cluster, sorted by log position with the newest last. */
  readonly clusters: ReadonlyMap<string, readonly ListedBackup[]>;
  /** The errors of unreadable manifests, by backup id. The cluster of such a backup is unknown. */
  readonly unreadable: ReadonlyMap<string, QuipuError>;
}

/** Returns the sum of the shards' positions, which grows with every record while the shards stay the same. */
function positionOf({ description }: BackupManifest): bigint {
  return description.shards.reduce((sum, { position }) => sum + BigInt(position), 0n);
}

/**
 * Returns the moment of a backup for display. Log time stands still while nobody writes, so the creation date is used
 * unless it is clearly wrong.
 */
export function momentOf(
  { createdAt, description: { cutMs } }: Omit<BackupManifest, "version" | "parts">,
  nowMs: number,
): string {
  const createdMs = parseTime(createdAt);
  return createdMs >= cutMs && createdMs <= nowMs ? createdAt : timeText(cutMs);
}

/** Returns the date in a backup id, in ms since the epoch. It comes from a machine's clock and may be wrong. */
export function timeOf(id: string): number {
  return parseTime(id.replace(/^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z.*$/, "$1-$2-$3T$4:$5:$6Z"));
}

/**
 * True if the error means that one backup is unreadable, while others in the same store may be readable. NOT_FOUND means
 * that the backup was removed meanwhile, and INVALID_CONFIGURATION that it has another key or none.
 */
export function isUnreadable(error: unknown): error is QuipuError {
  return isVersionError(error) || hasCode(error, "BACKUP_CORRUPT", "INVALID_CONFIGURATION", "NOT_FOUND");
}

export class BackupFiles {
  readonly #location: BackupLocation;
  /** The ids of the backups that are known to be unencrypted. */
  #plain: ReadonlySet<string> = new Set();

  constructor(location: BackupLocation) {
    this.#location = location;
  }

  /** Lists the ids of complete backups, sorted by name. {@link catalog} returns their true order. */
  async ids(): Promise<readonly string[]> {
    const names = await this.#location.blobs.list(manifests);
    return names.map((name) => name.slice(manifests.length)).filter((id) => idPattern.test(id));
  }

  /** Reads all manifests. */
  async catalog(): Promise<Catalog> {
    const clusters = new Map<string, ListedBackup[]>();
    const unreadable = new Map<string, QuipuError>();
    const ids = await this.ids();
    for (let from = 0; from < ids.length; from += manifestsAtOnce) {
      const some = ids.slice(from, from + manifestsAtOnce);
      for (const [at, read] of (await Promise.allSettled(some.map((id) => this.manifest(id)))).entries()) {
        const id = some[at] as string;
        if (read.status === "fulfilled") {
          const { cluster } = read.value.description;
          clusters.set(cluster, [...(clusters.get(cluster) ?? []), { id, ...read.value }]);
        } else if (!isUnreadable(read.reason)) throw read.reason;
        // NOT_FOUND means that the backup was removed meanwhile.
        else if (read.reason.code !== "NOT_FOUND") unreadable.set(id, read.reason);
      }
    }
    const inOrder = (left: ListedBackup, right: ListedBackup): number =>
      left.description.map.epoch - right.description.map.epoch ||
      Number(positionOf(left) - positionOf(right)) ||
      left.description.cutMs - right.description.cutMs;
    for (const backups of clusters.values()) backups.sort(inOrder);
    return { clusters, unreadable };
  }

  /**
   * Rejects with INVALID_CONFIGURATION if no key is set but backups here are encrypted: the operator has probably
   * forgotten `flag`.
   */
  async requireKeyIfUsed(flag: string = "--key-file"): Promise<void> {
    if (this.#location.key !== undefined) return;
    const ids = await this.ids();
    for (const id of ids.filter((each) => !this.#plain.has(each))) {
      if (!isEncrypted((await this.#location.blobs.get(manifests + id)) ?? new Uint8Array())) continue;
      throw invalidConfiguration(
        `backup ${id} in this location is encrypted, so unencrypted data cannot be added: add ${flag}, or choose another location`,
      );
    }
    this.#plain = new Set(ids);
  }

  /**
   * Reads the manifest of a backup. Rejects with NOT_FOUND, BACKUP_CORRUPT, an error of versions, or
   * INVALID_CONFIGURATION if a key is missing.
   */
  async manifest(id: string): Promise<BackupManifest> {
    const name = manifests + id;
    const bytes = idPattern.test(id) ? await this.#location.blobs.get(name) : undefined;
    if (bytes === undefined)
      throw new QuipuError("NOT_FOUND", `there is no backup ${id}; quipu backup list shows all backups`);
    const json = jsonOf([...chunksOfPart(name, bytes, this.#location.key)]);
    if (earlyManifestSchema.safeParse(json).success) throw fromEarlyBuild(name);
    const manifest = manifestSchema.safeParse(json);
    if (!manifest.success) throw damaged(name, "it does not describe a backup");
    // Without a key, anyone with write access to the store can forge a manifest.
    const foreign = manifest.data.parts.find(
      (part) => partPattern.exec(part.name)?.[1] !== id && !statePartPattern.test(part.name),
    );
    if (foreign !== undefined)
      throw damaged(name, `it names ${JSON.stringify(foreign.name)}, which is not part of this backup`);
    return manifest.data;
  }

  /** Begins a new backup, which is dated `nowMs`. */
  create(nowMs: number = this.#location.clock.wallMs()): BackupWriter {
    return new BackupWriter(this.#location, timeText(nowMs));
  }

  async open(id: string): Promise<StoredBackup & Pick<BackupManifest, "createdAt">> {
    const { createdAt, description, parts } = await this.manifest(id);
    return { createdAt, description, files: parts, read: (name) => readParts(this.#location, partsNamed(parts, name)) };
  }

  /**
   * Removes the parts of backups that began before `beforeMs` and never completed, because the command was killed.
   * Resolves to the number of parts removed.
   */
  async removeIncomplete(beforeMs: number): Promise<number> {
    const complete = new Set(await this.ids());
    const left = (await this.#location.blobs.list("parts/")).filter((name) => {
      const id = name.split("/")[1] ?? "";
      return idPattern.test(id) && !complete.has(id) && timeOf(id) < beforeMs;
    });
    return await this.#removeUnlisted(left);
  }

  /** Removes those of the parts that no backup lists, and resolves to their number. */
  async #removeUnlisted(names: readonly string[]): Promise<number> {
    if (names.length === 0) return 0;
    const { clusters, unreadable } = await this.catalog();
    const listed = new Set([...clusters.values()].flat().flatMap(({ parts }) => parts.map(({ name }) => name)));
    const mayHaveOurKey = await this.#mayHaveOurKey(unreadable);
    let removed = 0;
    for (const name of names.filter((each) => !listed.has(each))) {
      // An unreadable manifest may list state files, but only those with its own key.
      const isInDoubt = unreadable.size > 0 && statePartPattern.test(name);
      if (isInDoubt && (mayHaveOurKey || !(await this.#opens(name)))) continue;
      await this.#location.blobs.remove(name);
      removed++;
    }
    return removed;
  }

  /** False if all these backups have another key. That looks like a damaged manifest, but their parts do not open either. */
  async #mayHaveOurKey(unreadable: Catalog["unreadable"]): Promise<boolean> {
    for (const [id, error] of unreadable) {
      const [part] = await this.#location.blobs.list(`parts/${id}/`);
      if (isVersionError(error) || part === undefined || (await this.#opens(part))) return true;
    }
    return false;
  }

  /** True if the beginning of a part can be read with the key of this location. */
  async #opens(name: string): Promise<boolean> {
    const bytes = await this.#location.blobs.get(name);
    try {
      return bytes !== undefined && chunksOfPart(name, bytes, this.#location.key).next().done !== true;
    } catch (error) {
      if (!isUnreadable(error)) throw error;
      return false;
    }
  }

  /** Reads all parts of a backup, and returns a description of each damaged one. */
  async damages(id: string): Promise<readonly string[]> {
    const { parts } = await this.manifest(id);
    const found: string[] = [];
    for (const part of parts) {
      try {
        await drain(readParts(this.#location, [part]));
      } catch (error) {
        if (!hasCode(error, "BACKUP_CORRUPT")) throw error;
        found.push(error.message);
      }
    }
    return found;
  }

  /** Removes a backup. The manifest is removed first, so that nobody starts reading a half-deleted backup. */
  async remove(id: string): Promise<void> {
    const { blobs } = this.#location;
    const manifest = await this.manifest(id).catch((error: unknown) => {
      if (!isUnreadable(error)) throw error;
    });
    await blobs.remove(manifests + id);
    const listed = manifest?.parts.map(({ name }) => name) ?? [];
    await this.#removeUnlisted([...new Set([...(await blobs.list(`parts/${id}/`)), ...listed])]);
  }
}

function partsNamed(parts: readonly Part[], name: string): readonly Part[] {
  return parts.filter((part) => part.name.startsWith(`/${name}/`, part.name.indexOf("/", "parts/".length)));
}

async function* readParts(
  { blobs, key, onRead }: BackupLocation,
  parts: readonly Part[],
  isOnlyChecked = false,
): Chunks {
  for (const { name, bytes } of parts) {
    const part = await blobs.get(name);
    if (part === undefined) throw new QuipuError("BACKUP_CORRUPT", `${name} is missing`);
    if (part.length !== bytes) throw damaged(name, `it has ${part.length} bytes instead of ${bytes}`);
    yield* streamOfPart(name, part, key, { isKeyRight: true, onRead, isOnlyChecked });
  }
}

/** Reads chunks to their end, for the checks on the way. Resolves to their size in bytes. */
export async function drain(chunks: Chunks): Promise<number> {
  let bytes = 0;
  for await (const chunk of chunks) bytes += chunk.length;
  return bytes;
}

/** Writes the parts of a new backup, and then its manifest. */
export class BackupWriter implements BackupSink {
  readonly id: string;
  readonly #location: BackupLocation;
  /** The time at which the backup began. */
  readonly createdAt: string;
  readonly #parts: Part[] = [];
  /** The intact parts of state files in the previous backup, by the name under which they are read. */
  readonly #earlier = new Map<string, readonly Part[]>();
  /** True once the manifest may exist, so that a later backup may list the parts. */
  #isPublished = false;
  #catalog: Promise<Catalog> | undefined;

  constructor(location: BackupLocation, createdAt: string) {
    this.#location = location;
    this.createdAt = createdAt;
    this.id = `${createdAt.replaceAll(/[-:]|\.\d+/g, "")}-${randomBytes(location.random, 3).toString("hex")}`;
  }

  /** The bytes that were written, without those of files that earlier backups have. */
  get byteLength(): number {
    return this.#parts.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /** Offers only files of the newest backup, which retention never removes. It reads them, or damage would be passed on. */
  async reusable(cluster: string, shard: number): Promise<readonly string[]> {
    const newest = (await (this.#catalog ??= new BackupFiles(this.#location).catalog())).clusters.get(cluster)?.at(-1);
    const state = newest?.description.shards.find((each) => each.shard === shard);
    if (newest === undefined || state === undefined) return [];
    const names: string[] = [];
    for (const file of filesOf(state)
      .toSorted((left, right) => right.bytes - left.bytes)
      .slice(0, reusedMax)) {
      const parts = partsNamed(newest.parts, stateName(file));
      if (parts.length === 0) continue;
      try {
        await drain(readParts(this.#location, parts, true));
        this.#earlier.set(stateName(file), parts);
        names.push(file.name);
      } catch (error) {
        if (!isUnreadable(error)) throw error;
      }
    }
    return names;
  }

  /** Removes what was written. Call it if the backup has failed. */
  async discard(): Promise<void> {
    const { blobs } = this.#location;
    if (this.#isPublished) return await new BackupFiles(this.#location).remove(this.id);
    for (const name of await blobs.list(`parts/${this.id}/`)) await blobs.remove(name);
  }

  async write(name: string, chunks: Chunks): Promise<void> {
    // The halves of a split share files for a while.
    if (this.#earlier.has(name) || partsNamed(this.#parts, name).length > 0) return void (await drain(chunks));
    const prefix = `parts/${this.id}/${name}`;
    let part: PartWriter | undefined;
    let parts = 0;
    for await (const chunk of chunks) {
      part ??= new PartWriter(`${prefix}/${String(parts++).padStart(6, "0")}`, this.#location);
      await part.add(chunk);
      if (part.byteLength < partBytesMax) continue;
      await this.#store(part);
      part = undefined;
    }
    if (part !== undefined) await this.#store(part);
  }

  async #store(part: PartWriter): Promise<void> {
    const bytes = part.finish();
    await this.#location.blobs.put(part.name, bytes);
    this.#parts.push({ name: part.name, bytes: bytes.length });
  }

  async finish(description: BackupDescription): Promise<void> {
    const names = new Set(description.shards.flatMap((shard) => filesOf(shard).map(stateName)));
    const parts = [...this.#parts, ...[...names].flatMap((name) => this.#earlier.get(name) ?? [])];
    await this.#requireStored(parts);
    const manifest: BackupManifest = { version: this.#location.version, createdAt: this.createdAt, description, parts };
    this.#isPublished = true;
    await putPart(this.#location, manifests + this.id, [Buffer.from(JSON.stringify(manifest))]);
    if (parts.length === this.#parts.length) return;
    // A removal deletes its manifest before it reads the others. So either it sees this one, or it is noticed here.
    const previous = (await this.#catalog)?.clusters.get(description.cluster)?.at(-1)?.id;
    if ((await this.#location.blobs.get(manifests + String(previous))) === undefined) throw earlierRemoved();
  }

  async #requireStored(parts: readonly Part[]): Promise<void> {
    const stored = new Set(
      await this.#location.blobs.list(parts.length > this.#parts.length ? "parts/" : `parts/${this.id}/`),
    );
    const lost = parts.find(({ name }) => !stored.has(name));
    if (lost === undefined) return;
    if (!this.#parts.includes(lost)) throw earlierRemoved();
    // If this machine's date is far behind, a backup schedule may have removed the parts as old leftovers.
    const text = `${lost.name} was removed before the backup was complete; check this machine's clock, and try again`;
    throw new QuipuError("BACKUP_CORRUPT", text);
  }
}

function earlierRemoved(): QuipuError {
  return new QuipuError(
    "ABORTED",
    "the previous backup was removed while this one was reusing its files; create a new backup",
  );
}
