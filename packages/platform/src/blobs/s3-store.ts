/**
 * A blob store in an S3-compatible bucket. Credentials, region and address are found as in all AWS tools: in the
 * environment, a profile, or the machine's role.
 */
import { createHash } from "node:crypto";
import type { Readable } from "node:stream";
import {
  DeleteObjectCommand,
  GetObjectCommand,
  ListObjectsV2Command,
  NoSuchKey,
  PutObjectCommand,
  S3Client,
  type S3ServiceException,
} from "@aws-sdk/client-s3";
import { QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";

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
}

/** The number of attempts at a download. The SDK retries a request only until the answer begins. */
const downloadsMax = 3;
const connectionMsMax = 10_000;
/** The default idle timeout. It is longer than a store takes to answer after it has received a part of 16 MiB. */
const silenceMsDefault = 30_000;

export class S3Store implements BlobStore {
  readonly #client: S3Client;
  readonly #location: S3Location;

  constructor(location: S3Location, environment: Readonly<Record<string, string | undefined>>) {
    this.#location = location;
    const hasOwnAddress = (environment["AWS_ENDPOINT_URL_S3"] ?? environment["AWS_ENDPOINT_URL"]) !== undefined;
    const region = environment["AWS_REGION"] ?? environment["AWS_DEFAULT_REGION"];
    this.#client = withoutWarning(
      () =>
        new S3Client({
          ...(region === undefined && hasOwnAddress ? { region: defaultRegion } : {}),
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
  }

  async put(name: string, bytes: Uint8Array): Promise<void> {
    // A bucket with Object Lock refuses uploads without a checksum. All stores support MD5.
    const ContentMD5 = createHash("md5").update(bytes).digest("base64");
    const upload = new PutObjectCommand({
      ...this.#object(name),
      Body: bytes,
      ContentLength: bytes.length,
      ContentMD5,
    });
    await this.#asked(`write ${name}`, () => this.#client.send(upload));
  }

  async get(name: string): Promise<Uint8Array | undefined> {
    return await this.#asked(`read ${name}`, async () => {
      for (let download = 1; ; download++) {
        const answer = await this.#client.send(new GetObjectCommand(this.#object(name))).catch((error: unknown) => {
          if (error instanceof NoSuchKey) return undefined;
          throw error;
        });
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
    await this.#asked(`remove ${name}`, () => this.#client.send(new DeleteObjectCommand(this.#object(name))));
  }

  async list(prefix: string): Promise<readonly string[]> {
    const { bucket, prefix: own } = this.#location;
    const names: string[] = [];
    let token: string | undefined;
    do {
      const page = await this.#asked("list the backups", () =>
        this.#client.send(
          new ListObjectsV2Command({
            Bucket: bucket,
            Prefix: own + prefix,
            ...(token && { ContinuationToken: token }),
          }),
        ),
      );
      for (const { Key = "" } of page.Contents ?? []) names.push(Key.slice(own.length));
      token = page.IsTruncated === true ? page.NextContinuationToken : undefined;
    } while (token !== undefined);
    return names.sort();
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
