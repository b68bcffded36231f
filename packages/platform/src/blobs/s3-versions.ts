/**
 * The versions of objects in a bucket with versioning or Object Lock. There, a deletion only adds a marker, and an upload
 * keeps what it replaces (Amazon S3 User Guide, "Working with delete markers").
 */
import { DeleteObjectCommand, ListObjectVersionsCommand, type S3Client, S3ServiceException } from "@aws-sdk/client-s3";

interface Version {
  readonly key: string;
  readonly id: string;
  readonly writtenMs: number;
  readonly isMarker: boolean;
}

export class S3Versions {
  readonly #client: S3Client;
  readonly #bucket: string;
  /**
   * True once the store has listed a replaced version. An id alone proves nothing: Garage gives each upload one, but
   * ignores it in a deletion, and deletes the current object.
   */
  #areKept = false;

  constructor(client: S3Client, bucket: string) {
    this.#client = client;
    this.#bucket = bucket;
  }

  /** Returns, by key, the id of the version that each object below `prefix` had at that time. */
  async asOf(prefix: string, timeMs: number): Promise<ReadonlyMap<string, string>> {
    const current = new Map<string, Version>();
    for await (const version of this.#versions(prefix)) {
      const newestMs = current.get(version.key)?.writtenMs ?? -Infinity;
      if (version.writtenMs <= timeMs && version.writtenMs > newestMs) current.set(version.key, version);
    }
    return new Map([...current.values()].filter(({ isMarker }) => !isMarker).map(({ key, id }) => [key, id]));
  }

  /** Frees the space of a deleted object. If a lock or a policy protects one of its versions, the markers stay too. */
  async purge(key: string): Promise<void> {
    await isAllowed(async () => {
      const own: Version[] = [];
      for await (const version of this.#versions(key)) if (version.key === key) own.push(version);
      // Markers go last, or an interruption would bring the object back.
      for (const { id } of own.toSorted((left, right) => Number(left.isMarker) - Number(right.isMarker)))
        await this.#delete(key, id);
    });
  }

  /** Deletes a replaced version. Resolves to false if a lock or a policy protects it, or the store keeps no versions. */
  async remove(key: string, id: string): Promise<boolean> {
    this.#areKept ||= await this.#isListed(key, id);
    return this.#areKept && (await isAllowed(() => this.#delete(key, id)));
  }

  async #isListed(key: string, id: string): Promise<boolean> {
    let isListed = false;
    await isAllowed(async () => {
      for await (const version of this.#versions(key)) {
        isListed = version.key === key && version.id === id;
        if (isListed) return;
      }
    });
    return isListed;
  }

  async #delete(Key: string, VersionId: string): Promise<void> {
    await this.#client.send(new DeleteObjectCommand({ Bucket: this.#bucket, Key, VersionId }));
  }

  /** Yields the versions below a prefix. Those of one key come newest first, and markers after the others of a page. */
  async *#versions(Prefix: string): AsyncGenerator<Version, void> {
    let position = {};
    for (let isTruncated = true; isTruncated;) {
      const page = await this.#client.send(
        new ListObjectVersionsCommand({ Bucket: this.#bucket, Prefix, ...position }),
      );
      const markers = new Set(page.DeleteMarkers);
      for (const each of [...(page.Versions ?? []), ...markers]) {
        const { Key: key = "", VersionId: id = "null", LastModified: written } = each;
        yield { key, id, writtenMs: written?.getTime() ?? 0, isMarker: markers.has(each) };
      }
      position = { KeyMarker: page.NextKeyMarker, VersionIdMarker: page.NextVersionIdMarker };
      isTruncated = page.IsTruncated === true;
    }
  }
}

/** Resolves to false if the store refuses a request. Stores have no common error for a locked version. */
async function isAllowed(requests: () => Promise<void>): Promise<boolean> {
  try {
    await requests();
    return true;
  } catch (error) {
    if (error instanceof S3ServiceException && (error.$fault === "client" || error.name === "NotImplemented"))
      return false;
    throw error;
  }
}
