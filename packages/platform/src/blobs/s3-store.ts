/**
 * A blob store in an S3-compatible bucket. Credentials, region and address are found as in all AWS tools: in the
 * environment, a profile, or the machine's role.
 */
import { createHash } from "node:crypto";
import type { Readable } from "node:stream";
import {
  DeleteObjectCommand,
  GetObjectCommand,
  paginateListObjectsV2,
  PutObjectCommand,
  S3Client,
  type S3ServiceException,
} from "@aws-sdk/client-s3";
import { invalidConfiguration, QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { loadConfig, NODE_REGION_CONFIG_FILE_OPTIONS, NODE_REGION_CONFIG_OPTIONS } from "@smithy/core/config";
import { S3Versions } from "./s3-versions.ts";

/** The SDK requires a region, but most stores other than Amazon's ignore it. */
const defaultRegion = "us-east-1";

export interface S3Location {
  readonly bucket: string;
  /** The prefix of all object names. It is empty or ends with a slash. */
  readonly prefix: string;
  /**
   * The idle timeout of a connection. A request that times out is retried twice. The default is
   * {@link silenceMsDefault}.
   */
  readonly silenceMsMax?: number;
  /** Shows a bucket with versioning as it was at this time, in ms since the epoch. Nothing can be changed then. */
  readonly asOfMs?: number | undefined;
}

/** The number of attempts at a download. The SDK retries a request only until the answer begins. */
const downloadsMax = 3;
const connectionMsMax = 10_000;
/** The default idle timeout. It is longer than a store takes to answer after it has received a part of 16 MiB. */
const silenceMsDefault = 30_000;

/** The files that nodes replace every few seconds (docs/design/backup-format.md). */
const replacedPattern = /\/reach\/\d+$/;

/** Amazon reserves these suffixes for directory buckets and their access points. */
const directoryBucketPattern = /--xa?-s3$/;

export class S3Store implements BlobStore {
  readonly #client: S3Client;
  readonly #location: S3Location;
  readonly #versions: S3Versions;
  /** The last version of each file that is replaced often. Undefined once the bucket has refused to delete one. */
  #replaced: Map<string, string> | undefined = new Map();
  /** The version of each object at {@link S3Location.asOfMs}. */
  #earlier: ReadonlyMap<string, string> | undefined;

  constructor(location: S3Location, environment: Readonly<Record<string, string | undefined>>) {
    this.#location = location;
    const hasOwnAddress = (environment["AWS_ENDPOINT_URL_S3"] ?? environment["AWS_ENDPOINT_URL"]) !== undefined;
    const region = loadConfig(
      {
        ...NODE_REGION_CONFIG_OPTIONS,
        // Unlike the AWS CLI, the SDK ignores AWS_DEFAULT_REGION.
        environmentVariableSelector: () => environment["AWS_REGION"] || environment["AWS_DEFAULT_REGION"] || undefined,
        ...(hasOwnAddress && { default: defaultRegion }),
      },
      NODE_REGION_CONFIG_FILE_OPTIONS,
    );
    this.#client = withoutWarning(
      () =>
        new S3Client({
          region,
          // Other stores seldom have a host name for each bucket, and not all support the newer checksums.
          forcePathStyle: hasOwnAddress,
          // By default, the SDK waits forever.
          requestHandler: {
            connectionTimeout: connectionMsMax,
            socketTimeout: location.silenceMsMax ?? silenceMsDefault,
          },
          requestChecksumCalculation: "WHEN_REQUIRED",
          responseChecksumValidation: "WHEN_REQUIRED",
        }),
    );
    this.#versions = new S3Versions(this.#client, location.bucket);
  }

  async put(name: string, bytes: Uint8Array): Promise<void> {
    this.#requireWritable();
    // A bucket with Object Lock refuses uploads without a checksum. All stores support MD5, except for directory buckets.
    const checksum = directoryBucketPattern.test(this.#location.bucket)
      ? ({ ChecksumAlgorithm: "CRC32" } as const)
      : { ContentMD5: createHash("md5").update(bytes).digest("base64") };
    const upload = new PutObjectCommand({
      ...this.#object(name),
      Body: bytes,
      ContentLength: bytes.length,
      ...checksum,
    });
    await this.#asked(`write ${name}`, async () => {
      const { VersionId: id } = await this.#client.send(upload);
      if (id === undefined || !replacedPattern.test(name)) return;
      const before = this.#replaced?.get(name) ?? id;
      this.#replaced?.set(name, id);
      if (before !== id && !(await this.#versions.remove(this.#object(name).Key, before))) this.#replaced = undefined;
    });
  }

  async get(name: string): Promise<Uint8Array | undefined> {
    return await this.#asked(`read ${name}`, async () => {
      const earlier = await this.#earlierVersions();
      const object = { ...this.#object(name), VersionId: earlier?.get(this.#object(name).Key) };
      if (earlier !== undefined && object.VersionId === undefined) return undefined;
      for (let download = 1; ; download++) {
        const answer = await this.#client.send(new GetObjectCommand(object)).catch(undefinedIfNoKey);
        if (answer?.Body === undefined) return undefined;
        try {
          return await this.#download(answer.Body as Readable);
        } catch (error) {
          if (download === downloadsMax) throw error;
        }
      }
    });
  }

  /** Reads the body of an answer. Rejects if the connection breaks or stays idle for too long. */
  async #download(body: Readable): Promise<Uint8Array> {
    const { silenceMsMax = silenceMsDefault } = this.#location;
    const timer = setTimeout(() => body.destroy(new Error(`no data received for ${silenceMsMax} ms`)), silenceMsMax);
    try {
      const pieces: Uint8Array[] = [];
      for await (const piece of body) {
        pieces.push(piece as Uint8Array);
        timer.refresh();
      }
      return Buffer.concat(pieces);
    } finally {
      clearTimeout(timer);
    }
  }

  async remove(name: string): Promise<void> {
    this.#requireWritable();
    const object = this.#object(name);
    await this.#asked(`remove ${name}`, async () => {
      const answer = await this.#client.send(new DeleteObjectCommand(object)).catch(undefinedIfNoKey);
      if (answer?.DeleteMarker === true) await this.#versions.purge(object.Key);
    });
  }

  async list(prefix: string): Promise<readonly string[]> {
    const { prefix: own } = this.#location;
    // A directory bucket accepts only prefixes that end with a slash.
    const folder = own + prefix.slice(0, prefix.lastIndexOf("/") + 1);
    const keys = await this.#asked(
      "list the backups",
      async () => (await this.#earlierVersions())?.keys() ?? (await this.#keysIn(folder)),
    );
    return [...keys].flatMap((key) => (key.startsWith(own + prefix) ? key.slice(own.length) : [])).sort();
  }

  async #keysIn(Prefix: string): Promise<Iterable<string>> {
    const keys: string[] = [];
    for await (const page of paginateListObjectsV2({ client: this.#client }, { Bucket: this.#location.bucket, Prefix }))
      for (const { Key = "" } of page.Contents ?? []) keys.push(Key);
    return keys;
  }

  async #earlierVersions(): Promise<ReadonlyMap<string, string> | undefined> {
    const { prefix, asOfMs } = this.#location;
    return asOfMs === undefined ? undefined : (this.#earlier ??= await this.#versions.asOf(prefix, asOfMs));
  }

  #requireWritable(): void {
    if (this.#location.asOfMs === undefined) return;
    throw invalidConfiguration("a location with ?as-of= can only be read");
  }

  #object(name: string): { readonly Bucket: string; readonly Key: string } {
    return { Bucket: this.#location.bucket, Key: this.#location.prefix + name };
  }

  async #asked<Result>(what: string, action: () => Promise<Result>): Promise<Result> {
    try {
      return await action();
    } catch (cause) {
      throw problem(what, this.#location.bucket, cause as Partial<S3ServiceException>);
    }
  }
}

/** Google Cloud Storage gives this error even for a deletion. */
function undefinedIfNoKey(error: unknown): undefined {
  if (!(error instanceof Error) || error.name !== "NoSuchKey") throw error;
}

/**
 * Suppresses the SDK's warning on Node.js 20 that its later versions will need 22. Quipu pins the SDK's version, so
 * operators need not care.
 */
function withoutWarning<Result>(create: () => Result): Result {
  const name = "AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED";
  const before = process.env[name];
  process.env[name] = "true";
  try {
    return create();
  } finally {
    if (before === undefined) delete process.env[name];
    else process.env[name] = before;
  }
}

const advice: Readonly<Record<string, string>> = {
  CredentialsProviderError:
    "no credentials were found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE",
  NoSuchBucket: "the bucket does not exist",
  AccessDenied: "these credentials do not have permission",
  InvalidAccessKeyId: "the access key is not recognized",
  SignatureDoesNotMatch: "the secret access key is wrong",
};

function problem(what: string, bucket: string, error: Partial<S3ServiceException>): QuipuError {
  const { name = "", message = "" } = error;
  const isRegionMissing = message === "Region is missing";
  const reason = isRegionMissing
    ? "set AWS_REGION to the bucket's region"
    : (advice[name] ?? (name === "" || name === "Error" ? message : `${message} (${name})`));
  const isSetting = isRegionMissing || name in advice;
  const text = `s3://${bucket}: cannot ${what}: ${reason}`;
  // Stores have no common error name for being full.
  const isFull = error.$metadata?.httpStatusCode === 507 || /Quota.*Exceeded|StorageFull/.test(name);
  if (isFull) return new QuipuError("DISK_FULL", text, { cause: error });
  return new QuipuError(isSetting ? "BACKUP_LOCATION_UNUSABLE" : "CONNECTION_LOST", text, { cause: error });
}
