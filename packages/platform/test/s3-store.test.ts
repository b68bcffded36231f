/** S3-compatible stores that do not answer, cut downloads, are full, keep versions, or differ from Amazon's. */
import { createHash } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type RequestListener, type ServerResponse } from "node:http";
import { tmpdir } from "node:os";
import path from "node:path";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test, vi } from "vitest";
import { S3Store } from "../src/blobs/s3-store.ts";

async function storeThat(answer: RequestListener, silenceMsMax = 30_000, variables = {}): Promise<S3Store> {
  const server = createServer(answer);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as { readonly port: number };
  const own = { AWS_ENDPOINT_URL: `http://127.0.0.1:${port}`, AWS_ACCESS_KEY_ID: "a", AWS_SECRET_ACCESS_KEY: "b" };
  const regions = { AWS_REGION: undefined, AWS_DEFAULT_REGION: undefined, AWS_EC2_METADATA_DISABLED: "true" };
  for (const [name, value] of Object.entries({ ...own, ...regions, ...variables })) vi.stubEnv(name, value);
  onTestFinished(async () => {
    vi.unstubAllEnvs();
    server.closeAllConnections();
    await new Promise((resolve) => server.close(resolve));
  });
  return new S3Store({ bucket: "shop", prefix: "", silenceMsMax }, process.env);
}

test("a request without an answer fails, so that the next one has a chance", async () => {
  let requests = 0;
  const store = await storeThat(() => requests++, 100);
  await expect(store.put("log/1", Buffer.from("x"))).rejects.toMatchObject({ code: "CONNECTION_LOST" });
  expect(requests).toBeGreaterThan(1);
});

test("an upload has the checksum that a bucket with Object Lock asks for", async () => {
  let checksum: unknown;
  const store = await storeThat((request, answer) => {
    checksum = request.headers["content-md5"];
    answer.end();
  });
  await store.put("log/1", Buffer.from("x"));
  expect(checksum).toBe(createHash("md5").update("x").digest("base64"));
});

test.each(["is cut", "stalls"])("a download that %s once is repeated", async (fault) => {
  let requests = 0;
  const store = await storeThat(
    (_, answer) => {
      answer.writeHead(200, { "content-length": 4 });
      if (++requests > 1) answer.end("abcd");
      else answer.write("ab", () => fault === "is cut" && answer.socket?.end());
    },
    fault === "stalls" ? 300 : undefined,
  );
  expect(Buffer.from((await store.get("log/1")) ?? []).toString()).toBe("abcd");
});

test("a bucket whose quota is used up is a full disk, so that a schedule makes room", async () => {
  const store = await storeThat((_, answer) => answer.writeHead(403).end("<Error><Code>QuotaExceeded</Code></Error>"));
  await expect(store.put("log/1", Buffer.from("x"))).rejects.toMatchObject({ code: "DISK_FULL" });
});

test.each([
  ["eu-central-1", "region = eu-central-1", {}],
  ["eu-west-1", "region = eu-central-1", { AWS_DEFAULT_REGION: "eu-west-1" }],
  ["eu-west-2", "", { AWS_DEFAULT_REGION: "eu-west-1", AWS_REGION: "eu-west-2" }],
  ["us-east-1", "", {}],
])("the region is %s with the profile %j and %j", async (region, profile, variables) => {
  const directory = mkdtempSync(path.join(tmpdir(), "quipu-aws-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const files = { AWS_CONFIG_FILE: `${directory}/config`, AWS_SHARED_CREDENTIALS_FILE: `${directory}/none` };
  writeFileSync(files.AWS_CONFIG_FILE, `[default]\n${profile}\n`);
  let signed: string | undefined;
  const note: RequestListener = (request, answer) => {
    signed = request.headers.authorization?.split("/")[2];
    answer.end();
  };
  await (await storeThat(note, undefined, { ...files, ...variables })).put("log/1", Buffer.from("x"));
  expect(signed).toBe(region);
});

test("an object that is already gone is removed, although Google's store answers 404", async () => {
  let code = "NoSuchKey";
  const store = await storeThat((_, answer) => answer.writeHead(404).end(`<Error><Code>${code}</Code></Error>`));
  await expect(store.remove("log/1")).resolves.toBeUndefined();
  code = "NoSuchBucket";
  await expect(store.remove("log/1")).rejects.toThrow("the bucket does not exist");
});

test("a directory bucket, which lists only whole folders, lists any prefix", async () => {
  const keys = ["log/reach/1", "log/shard-0/1"].map((key) => `<Contents><Key>${key}</Key></Contents>`);
  const store = await storeThat((request, answer) => {
    if (new URL(request.url ?? "", "http://bucket").searchParams.get("prefix") === "log/")
      answer.end(`<ListBucketResult>${keys.join("")}</ListBucketResult>`);
    else answer.writeHead(400).end("<Error><Code>InvalidRequest</Code></Error>");
  });
  expect(await store.list("log/shard-")).toEqual(["log/shard-0/1"]);
});

test("a directory bucket, which refuses MD5, gets another checksum", async () => {
  let checksum: unknown;
  const answerUpload: RequestListener = (request, answer) => {
    checksum = request.headers["x-amz-checksum-crc32"];
    if (request.headers["content-md5"] === undefined) answer.end();
    else answer.writeHead(501).end("<Error><Code>NotImplemented</Code></Error>");
  };
  await storeThat(answerUpload, undefined, { AWS_S3_DISABLE_EXPRESS_SESSION_AUTH: "true" });
  await new S3Store({ bucket: "shop--usw2-az1--x-s3", prefix: "" }, process.env).put("log/1", Buffer.from("x"));
  expect(checksum).toBe("jNwWgw==");
});

test.each([
  ["cannot list versions", 501, "<Error><Code>NotImplemented</Code></Error>"],
  ["lists none", 200, "<ListBucketResult></ListBucketResult>"],
])("a store that names versions, keeps none and %s, keeps its reach file", async (_, status, listing) => {
  const methods: unknown[] = [];
  const store = await storeThat((request, answer) => {
    methods.push(request.method);
    if (request.method === "GET") answer.writeHead(status).end(listing);
    else answer.writeHead(200, { "x-amz-version-id": methods.length }).end();
  });
  for (let round = 0; round < 3; round++) await store.put("log/7/reach/1", Buffer.from("x"));
  // Garage would ignore the version, and delete the file.
  expect(methods).toEqual(["PUT", "PUT", "GET", "PUT"]);
});

/** A bucket with versioning, whose listings have pages of two. A version without a body is a delete marker. */
async function versionedBucket(isLocked: boolean) {
  const bucket = { versions: [] as { key: string; id: number; body?: string }[], refusals: 0, last: 0 };
  const listing = (query: URLSearchParams): string => {
    const all = bucket.versions
      .filter(({ key }) => key.startsWith(query.get("prefix") ?? ""))
      .toSorted((left, right) => left.key.localeCompare(right.key) || right.id - left.id);
    const from = all.findIndex(({ id }) => String(id) === query.get("version-id-marker")) + 1;
    const page = all.slice(from, from + 2);
    const entries = page.map(({ key, id, body }) => {
      const tag = body === undefined ? "DeleteMarker" : "Version";
      const time = new Date(id * 1_000).toISOString();
      return `<${tag}><Key>${key}</Key><VersionId>${id}</VersionId><LastModified>${time}</LastModified></${tag}>`;
    });
    const next = `<NextKeyMarker>${page.at(-1)?.key}</NextKeyMarker><NextVersionIdMarker>${page.at(-1)?.id}</NextVersionIdMarker>`;
    return `<ListVersionsResult><IsTruncated>${from + 2 < all.length}</IsTruncated>${next}${entries.join("")}</ListVersionsResult>`;
  };
  const serve = async (request: IncomingMessage, answer: ServerResponse) => {
    const { pathname, searchParams: query } = new URL(request.url ?? "", "http://bucket");
    const key = pathname.slice("/shop/".length);
    const named = bucket.versions.find(({ id }) => String(id) === query.get("versionId"));
    if (query.has("versions")) return answer.end(listing(query));
    if (request.method === "GET") return answer.end(named?.body);
    if (named === undefined) {
      const isPut = request.method === "PUT";
      bucket.versions.push({ key, id: ++bucket.last, ...(isPut && { body: await text(request) }) });
      return answer.writeHead(200, { "x-amz-version-id": bucket.last, "x-amz-delete-marker": `${!isPut}` }).end();
    }
    if (isLocked && named.body !== undefined) {
      bucket.refusals++;
      return answer.writeHead(403).end("<Error><Code>AccessDenied</Code></Error>");
    }
    bucket.versions = bucket.versions.filter((each) => each !== named);
    return answer.writeHead(204).end();
  };
  const store = await storeThat((request, answer) => void serve(request, answer));
  return { bucket, store };
}

test("in a bucket with versioning, a removal frees the space, and a reach file has one version", async () => {
  const { bucket, store } = await versionedBucket(false);
  for (const name of ["parts/1", "parts/1", "parts/10", "log/7/reach/1", "log/7/reach/1", "log/7/reach/1"])
    await store.put(name, Buffer.from("x"));
  await store.remove("parts/1");
  expect(bucket.versions).toMatchObject([{ key: "parts/10" }, { key: "log/7/reach/1", id: 6 }]);
});

test("what Object Lock has kept can be read as it was before it was deleted or overwritten", async () => {
  const { bucket, store } = await versionedBucket(true);
  for (const name of ["backups/old", "backups/a", "backups/b"]) await store.put(name, Buffer.from(name));
  await store.remove("backups/old");
  const before = new S3Store({ bucket: "shop", prefix: "", asOfMs: bucket.last * 1_000 }, process.env);
  await store.remove("backups/a");
  for (const name of ["backups/b", "backups/c"]) await store.put(name, Buffer.from("forged"));
  expect(await before.list("backups/")).toEqual(["backups/a", "backups/b"]);
  const read = await Promise.all(["a", "b", "c", "old"].map((name) => before.get(`backups/${name}`)));
  expect(read.map((bytes) => bytes?.toString())).toEqual(["backups/a", "backups/b", undefined, undefined]);
  await expect(before.remove("backups/b")).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
});

test("a locked reach file is not deleted again and again", async () => {
  const { bucket, store } = await versionedBucket(true);
  for (let round = 0; round < 4; round++) await store.put("log/7/reach/1", Buffer.from("x"));
  expect(bucket.refusals).toBe(1);
});
