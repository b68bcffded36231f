/**
 * Makes the reports in api/: the types of both npm packages, the OpenAPI document and the table of Redis commands. They
 * turn every change of these into a diff that a reviewer sees. The types come from the build.
 */
import { readFileSync } from "node:fs";
import path from "node:path";
import { silentLog } from "@quipu/platform/process/log";
import { TemporaryDirectory } from "@quipu/platform/process/temporary-directory";
import { loadConfiguration } from "quipudb/config/load";
import { openNode } from "quipudb/node/node";
import { commandTable } from "quipudb/resp/commands/command-table";
import { publicTypes } from "./public-types.ts";

function typesOf(name: string, module: string = "mod"): string {
  const read = (file: string): string =>
    readFileSync(path.resolve(import.meta.dirname, "../../packages", file), "utf8");
  return publicTypes(`${name}/dist/${module}.d.ts`, read);
}

/** Leaves out the declarations that the report of the main entry has. */
function ownTypesOfFetch(): string {
  const shared = new Set(typesOf("client").trimEnd().split("\n\n"));
  const own = typesOf("client", "fetch/mod")
    .trimEnd()
    .split("\n\n")
    .filter((text) => !shared.has(text));
  return `${own.join("\n\n")}\n`;
}

/** What `COMMAND INFO` and `COMMAND DOCS` tell clients about each command, without the prose. */
function commands(): string {
  return [...commandTable.entries()]
    .flatMap((entry) => (entry.action.type === "container" ? [entry, ...entry.action.subcommands] : [entry]))
    .toSorted((left, right) => (left.name < right.name ? -1 : 1))
    .map(({ name, syntax = "", shortName, arity, flags, keys, keyCountAt, keyUse, group, categories, since }) => {
      const facts = Object.entries({ shortName, arity, flags, keys, keyCountAt, keyUse, group, categories, since })
        .filter(([, value]) => String(value ?? "") !== "")
        .map(([fact, value]) => `${fact}: ${String(value)}`);
      return `${`${name.toUpperCase().replace("|", " ")} ${syntax}`.trimEnd()}\n  ${facts.join("; ")}\n`;
    })
    .join("");
}

/** Asks a real node, because its parts decide which routes there are. */
async function openApi(): Promise<string> {
  const directory = new TemporaryDirectory("api");
  const flags = { data: directory.path, "resp-port": 0 };
  const token = "the-token-of-a-node-that-has-users";
  const node = await openNode({
    configuration: loadConfiguration({ flags, environment: { QUIPU_ADMIN_SECRET: token } }),
    log: silentLog,
    onFatal: (error) => {
      throw error;
    },
  });
  try {
    const url = `http://127.0.0.1:${node.endpoints.http.port}/openapi.json`;
    const response = await fetch(url, { headers: { authorization: `Bearer ${token}` } });
    if (!response.ok) throw new Error(`GET /openapi.json failed: ${await response.text()}`);
    return `${JSON.stringify(await response.json(), undefined, 2)}\n`;
  } finally {
    await node.close();
    directory.remove();
  }
}

/** Returns the text of each report, by its path. */
export async function apiReports(): Promise<Readonly<Record<string, string>>> {
  return {
    "api/quipudb-client.txt": typesOf("client"),
    "api/quipudb-client-fetch.txt": ownTypesOfFetch(),
    "api/quipudb.txt": typesOf("server"),
    "api/commands.txt": commands(),
    "api/openapi.json": await openApi(),
  };
}
