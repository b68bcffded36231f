/**
 * Checks that the files in deploy/ agree with Quipu. Their validity for Docker and systemd is left to those tools, and
 * chart.slow.test.ts checks the Helm chart.
 */
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { parse, parseAllDocuments } from "yaml";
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

test("the nodes in a datastore start with the variables of their compose file, and have no lasting volume", () => {
  const assignments = /^ENV (.*)$/m.exec(read("Dockerfile"))?.[1]?.split(" ") ?? [];
  const ofImage = Object.fromEntries(assignments.map((each) => each.split("="))) as Record<string, string>;
  const secret = "0123456789abcdef".repeat(4);
  const { services } = parse(read("compose.datastore.yaml").replaceAll(/\$\{[^}]*\}/g, secret)) as {
    readonly services: { readonly quipu: { readonly environment: Record<string, string> } };
  };
  expect(services.quipu).not.toHaveProperty("volumes");
  const environment = { ...ofImage, ...services.quipu.environment };
  const { datastore, service } = loadConfiguration({ flags: {}, environment });
  expect(datastore?.engine).toBe("postgresql");
  expect(service?.login?.passwords).toBeDefined();
});
