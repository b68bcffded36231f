/**
 * Checks that the files in deploy/ agree with Quipu. Their validity for Docker and systemd is left to those tools, and
 * chart.slow.test.ts checks the Helm chart.
 */
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { silentLog } from "@quipu/platform/process/log";
import { expect, test } from "vitest";
import { parse, parseAllDocuments } from "yaml";
import { Exposure } from "../src/config/exposure.ts";
import { settingNames, variableOf } from "../src/config/settings.ts";
import { loadConfiguration, otherVariables } from "../src/config/load.ts";

const deploy = path.resolve(import.meta.dirname, "../../../deploy");
const read = (file: string): string => readFileSync(path.join(deploy, file), "utf8");
const files = readdirSync(deploy, { recursive: true, encoding: "utf8" }).filter((file) =>
  /\.\w+$|Dockerfile/.test(file),
);

test.each(files)("%s sets only variables that exist", (file) => {
  const variables = new Set(read(file).match(/\bQUIPU_[A-Z_]+/g));
  const unknown = [...variables].filter(
    (variable) => !otherVariables.has(variable) && !settingNames.some((name) => variableOf(name) === variable),
  );
  expect(unknown).toEqual([]);
});

test.each(files.filter((file) => file.endsWith(".yaml") && !file.includes("/templates/")))(
  "%s is valid YAML",
  (file) => {
    for (const { errors } of parseAllDocuments(read(file), { merge: true })) expect(errors).toEqual([]);
  },
);

interface Service {
  readonly image: string;
  readonly environment: Record<string, string>;
  readonly ports: readonly string[];
}

/** Returns the Quipu services of a compose file, each with the configuration that `quipu start` gets. */
function nodesOf(file: string) {
  const assignments = /^ENV (.*)$/m.exec(read("Dockerfile"))?.[1]?.split(" ") ?? [];
  const ofImage = Object.fromEntries(assignments.map((each) => each.split("="))) as Record<string, string>;
  const text = read(file).replaceAll(/\$\{[^}]*\}/g, "0123456789abcdef".repeat(4));
  const { services } = parse(text, { merge: true }) as { readonly services: Record<string, Service> };
  return Object.values(services)
    .filter(({ image }) => image === "quipu")
    .map((node) => ({
      ...node,
      configuration: loadConfiguration({ flags: {}, environment: { ...ofImage, ...node.environment } }),
    }));
}

test.each(files.filter((file) => file.startsWith("compose")))("%s starts, and publishes only on loopback", (file) => {
  expect(nodesOf(file)).not.toEqual([]);
  for (const { configuration, ports } of nodesOf(file)) {
    expect(new Exposure(configuration, silentLog).risk).toBeUndefined();
    expect(ports.filter((port) => !port.startsWith("127.0.0.1:"))).toEqual([]);
  }
});

test("the nodes in the compose file with a datastore create their cluster, and have no lasting volume", () => {
  const [node] = nodesOf("compose.datastore.yaml");
  expect(node).not.toHaveProperty("volumes");
  expect(node?.configuration).toMatchObject({ init: true, datastore: { engine: "postgresql" } });
  expect(node?.configuration.service?.login?.passwords).toBeDefined();
});

test("the image is not insecure by itself, and CI tests its version of Node.js", () => {
  expect(read("Dockerfile")).not.toMatch(/^ENV .*INSECURE/m);
  const { jobs } = parse(read("../.github/workflows/ci.yml"));
  expect(jobs.test.strategy.matrix.node).toContain(Number(/\/node:(\d+)/.exec(read("Dockerfile"))?.[1]));
});
