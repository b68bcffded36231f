/**
 * Checks that the files in deploy/ agree with Quipu. Their validity for Docker, Kubernetes and systemd is left to those
 * tools.
 */
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { parse, parseAllDocuments } from "yaml";
import { settingNames, settings, variableOf } from "../src/config/settings.ts";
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

test.each(files.filter((file) => file.endsWith(".yaml")))("%s is valid YAML", (file) => {
  for (const { errors } of parseAllDocuments(read(file), { merge: true })) expect(errors).toEqual([]);
});

const podFiles = ["kubernetes/quipu.yaml", "kubernetes/datastore.yaml"];

test.each(podFiles)("the image and the pods of %s have the same user and the default ports", (file) => {
  const user = /^USER (\d+):\1$/m.exec(read("Dockerfile"))?.[1];
  expect(user).toBeDefined();
  const pods = read(file);
  for (const name of ["runAsUser", "runAsGroup", "fsGroup"]) expect(pods).toContain(`${name}: ${user}`);
  const exposed = /^EXPOSE (.*)$/m.exec(read("Dockerfile"))?.[1]?.split(" ").map(Number);
  expect(exposed).toContain(settings["resp-port"].default);
  expect(exposed).toContain(Number(settings["resp-port"].default) + 1);
  for (const port of exposed ?? []) expect(pods).toContain(`containerPort: ${port}`);
});

interface Deployment {
  readonly kind: string;
  readonly spec: {
    readonly template: {
      readonly spec: {
        readonly containers: readonly {
          readonly env: readonly { readonly name: string }[];
          readonly volumeMounts: readonly { readonly mountPath: string }[];
        }[];
        readonly volumes: readonly object[];
      };
    };
  };
}

test("the nodes in a datastore start with the variables of their files, and have no lasting volume", () => {
  const assignments = /^ENV (.*)$/m.exec(read("Dockerfile"))?.[1]?.split(" ") ?? [];
  const ofImage = Object.fromEntries(assignments.map((each) => each.split("="))) as Record<string, string>;
  const secret = "0123456789abcdef".repeat(4);
  const { services } = parse(read("compose.datastore.yaml").replaceAll(/\$\{[^}]*\}/g, secret)) as {
    readonly services: { readonly quipu: { readonly environment: Record<string, string> } };
  };
  expect(services.quipu).not.toHaveProperty("volumes");
  const documents = parseAllDocuments(read("kubernetes/datastore.yaml")).map((each) => each.toJS() as Deployment);
  const pod = documents.find(({ kind }) => kind === "Deployment")?.spec.template.spec;
  expect(pod?.volumes).toEqual([{ name: "cache", emptyDir: {} }]);
  expect(pod?.containers[0]?.volumeMounts).toMatchObject([{ mountPath: ofImage["QUIPU_DATA"] }]);
  const url = /datastore='(.*)'/.exec(read("kubernetes/datastore.yaml"))?.[1];
  const ofPod = pod?.containers[0]?.env.map(({ name }) => [name, name === "QUIPU_DATASTORE" ? url : secret] as const);
  for (const own of [services.quipu.environment, Object.fromEntries(ofPod ?? [])]) {
    const { datastore, service } = loadConfiguration({ flags: {}, environment: { ...ofImage, ...own } });
    expect(datastore?.engine).toBe("postgresql");
    expect(service?.login?.passwords).toBeDefined();
  }
});
