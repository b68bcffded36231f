/**
 * Checks that the files in deploy/ agree with Quipu. Their validity for Docker, Kubernetes and systemd is left to those
 * tools.
 */
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { settingNames, settings, variableOf } from "../src/config/settings.ts";
import { otherVariables } from "../src/config/load.ts";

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

test.each(files.filter((file) => file.endsWith(".yaml")))("%s is valid YAML", (file) => {
  for (const { errors } of parseAllDocuments(read(file), { merge: true })) expect(errors).toEqual([]);
});

test("image and pods have the same user and the default ports", () => {
  const user = /^USER (\d+):\1$/m.exec(read("Dockerfile"))?.[1];
  expect(user).toBeDefined();
  const pods = read("kubernetes/quipu.yaml");
  for (const name of ["runAsUser", "runAsGroup", "fsGroup"]) expect(pods).toContain(`${name}: ${user}`);
  const exposed = /^EXPOSE (.*)$/m.exec(read("Dockerfile"))?.[1]?.split(" ").map(Number);
  expect(exposed).toContain(settings["resp-port"].default);
  expect(exposed).toContain(Number(settings["resp-port"].default) + 1);
  for (const port of exposed ?? []) expect(pods).toContain(`containerPort: ${port}`);
});
