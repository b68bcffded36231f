/** Starts Debian's OpenStack Swift, an S3-compatible object store, on this machine. */
import { execFile } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { userInfo } from "node:os";
import path from "node:path";
import { promisify } from "node:util";
import { freePorts } from "@quipu/platform/process/free-port";
import { TemporaryDirectory } from "@quipu/platform/process/temporary-directory";
import { missing } from "./etcd.ts";
import { LocalService } from "./local-service.ts";

const run = promisify(execFile);

const ringBuilder = "/usr/bin/swift-ring-builder";
const programOf = (server: string): string => `/usr/bin/swift-${server}-server`;
/** The storage servers of Swift. Accounts and containers are directories of objects. Clients talk only to the proxy. */
const storage = ["account", "container", "object"] as const;

/** The credentials for clients, as environment variables of the AWS tools. */
export const swiftCredentials: Readonly<Record<string, string>> = {
  AWS_ACCESS_KEY_ID: "test:tester",
  AWS_SECRET_ACCESS_KEY: "testing",
  AWS_REGION: "us-east-1",
};

/** Undefined if Swift is installed, otherwise a message. Throws under CI, where it is required. */
export function swiftMissing(): string | undefined {
  return missing("Swift", [ringBuilder, ...["proxy", ...storage].map(programOf)]);
}

/** Starts Swift with one copy of each object. The endpoint is its S3 interface. */
export async function startSwift(): Promise<LocalService> {
  const directory = new TemporaryDirectory("swift");
  const [proxyPort = 0, ...ports] = await freePorts(1 + storage.length);
  mkdirSync(path.join(directory.path, "devices/d1"), { recursive: true });
  for (const [at, name] of storage.entries()) {
    const builder = path.join(directory.path, `${name}.builder`);
    await run(ringBuilder, [builder, "create", "4", "1", "1"]);
    await run(ringBuilder, [builder, "add", `r1z1-127.0.0.1:${ports[at]}/d1`, "1"]);
    await run(ringBuilder, [builder, "rebalance"]);
  }
  const member = (
    name: string,
    port: number,
    sections: readonly string[],
  ): Parameters<typeof LocalService.start>[0]["members"][number] => {
    const file = path.join(directory.path, `${name}.conf`);
    const common = [
      "[DEFAULT]",
      "bind_ip = 127.0.0.1",
      `bind_port = ${port}`,
      "workers = 0",
      `user = ${userInfo().username}`,
    ];
    writeFileSync(file, [...common, `swift_dir = ${directory.path}`, ...sections, ""].join("\n"));
    const isReady = async (): Promise<boolean> => (await fetch(`http://127.0.0.1:${port}/`)).status > 0;
    return { name: `Swift, ${name}`, program: programOf(name), arguments: [file], isReady };
  };
  return await LocalService.start({
    name: "Swift",
    ports: [proxyPort],
    endpoints: [`http://127.0.0.1:${proxyPort}`],
    directory,
    members: [
      ...storage.map((name, at) => member(name, ports[at] as number, storageSections(name, directory.path))),
      member("proxy", proxyPort, proxySections),
    ],
  });
}

function storageSections(name: string, directory: string): readonly string[] {
  return [
    ...[`devices = ${directory}/devices`, "mount_check = false"],
    ...["[pipeline:main]", `pipeline = ${name}-server`, `[app:${name}-server]`, `use = egg:swift#${name}`],
  ];
}

/** The configuration of the proxy. Swift requires the cache filter, but works without a reachable memcached. */
const proxySections: readonly string[] = [
  ...["[pipeline:main]", "pipeline = cache listing_formats s3api tempauth slo proxy-server"],
  ...["[app:proxy-server]", "use = egg:swift#proxy", "account_autocreate = true"],
  ...["[filter:cache]", "use = egg:swift#memcache", "memcache_servers = 127.0.0.1:1"],
  ...["[filter:listing_formats]", "use = egg:swift#listing_formats"],
  ...["[filter:slo]", "use = egg:swift#slo"],
  ...["[filter:s3api]", "use = egg:swift#s3api"],
  ...["[filter:tempauth]", "use = egg:swift#tempauth", "user_test_tester = testing .admin"],
];
