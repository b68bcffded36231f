/** Renders the Helm chart with the real Helm, and checks that Quipu accepts what its pods would be given. */
import { execFile, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import path from "node:path";
import { promisify } from "node:util";
import { version } from "@quipu/core";
import { silentLog } from "@quipu/platform/process/log";
import { toolPath, toolsMissing } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { describe, expect, onTestFinished, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { Exposure } from "../src/config/exposure.ts";
import { loadConfiguration } from "../src/config/load.ts";
import { type Configuration, settingNames, settings } from "../src/config/settings.ts";

const repository = path.resolve(import.meta.dirname, "../../..");
const chart = path.join(repository, "deploy/helm/quipu");
const read = (file: string): string => readFileSync(path.join(repository, file), "utf8");
const directory = temporaryDirectory();

interface Pod {
  readonly securityContext: object;
  readonly volumes: readonly { name: string; secret?: { secretName: string; defaultMode: number } }[];
  readonly containers: readonly [
    {
      readonly image: string;
      readonly ports: readonly { containerPort: number }[];
      readonly env: readonly { name: string; value?: string; valueFrom?: object }[];
      readonly volumeMounts: readonly { name: string; mountPath: string }[];
    },
  ];
}

interface Resource {
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly spec: { readonly template?: { readonly metadata: { readonly labels: object }; readonly spec: Pod } };
}

const required = { image: { repository: "example/quipu" }, secretName: "keys", tls: { secretName: "certificate" } };
const plain = { tls: { secretName: "" } };
const datastore = { url: "postgres://quipu@db/shop?sslmode=verify-full" };
const keda = { mode: "keda", prometheusUrl: "http://prometheus:9090" };

function helm(words: readonly string[], values: object): { status: number | null; stdout: string; stderr: string } {
  const input = JSON.stringify({ ...required, ...values });
  return spawnSync(toolPath("helm"), [...words, chart, "--values", "-"], { input, encoding: "utf8" });
}

function render(values: object, ...flags: readonly string[]): readonly Resource[] {
  const { stdout, stderr } = helm(["template", "shop", ...flags], values);
  expect(stderr).toBe("");
  return parseAllDocuments(stdout).map((each) => each.toJS() as Resource);
}

/** Starts a Kubernetes API server that knows only `running`. Returns its address. */
async function apiServerWith(running: readonly Resource[]): Promise<string> {
  const pluralOf = (kind: string): string => `${kind.toLowerCase()}s`;
  const listOf = (groupVersion: string, ...kinds: readonly string[]) => ({
    groupVersion,
    resources: kinds.map((kind) => ({ kind, name: pluralOf(kind), namespaced: true, verbs: ["get"] })),
  });
  const groups = ["apps", "policy"].map((name) => ({
    name,
    versions: [{ groupVersion: `${name}/v1`, version: "v1" }],
  }));
  const documents = new Map<string, object>([
    ["/version", { major: "1", minor: "33", gitVersion: "v1.33.0" }],
    ["/api", { versions: ["v1"] }],
    ["/api/v1", listOf("v1", "Service")],
    ["/apis", { groups }],
    ["/apis/apps/v1", listOf("apps/v1", "Deployment", "StatefulSet")],
    ["/apis/policy/v1", listOf("policy/v1", "PodDisruptionBudget")],
    ...running.map(
      (each) => [`/apis/apps/v1/namespaces/prod/${pluralOf(each.kind)}/${each.metadata.name}`, each] as const,
    ),
  ]);
  const server = createServer((request, response) => {
    const document = documents.get(new URL(request.url, "http://api").pathname);
    if (document === undefined) response.writeHead(404).end();
    else response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify(document));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  return `http://127.0.0.1:${server.address().port}`;
}

/** Renders an upgrade, in which `lookup` finds the resources of the running release. */
async function renderOver(running: readonly Resource[], values: object): Promise<readonly Resource[]> {
  const home = temporaryDirectory();
  const kubeconfig = {
    clusters: [{ name: "mock", cluster: { server: await apiServerWith(running) } }],
    contexts: [{ name: "mock", context: { cluster: "mock", namespace: "prod" } }],
    "current-context": "mock",
  };
  const env = { HOME: home, KUBECONFIG: path.join(home, "kubeconfig") };
  writeFileSync(env.KUBECONFIG, JSON.stringify(kubeconfig));
  const words = [
    "template",
    "shop",
    chart,
    "--is-upgrade",
    "--dry-run=server",
    "--disable-openapi-validation",
    "--values",
    "-",
  ];
  const rendering = promisify(execFile)(toolPath("helm"), words, { env });
  rendering.child.stdin?.end(JSON.stringify({ ...required, ...values }));
  return parseAllDocuments((await rendering).stdout).map((each) => each.toJS() as Resource);
}

const namesOf = (all: readonly Resource[]): string[] => all.map((each) => `${each.kind} ${each.metadata.name}`).sort();
const specOf = (all: readonly Resource[], kind: string) => all.find((each) => each.kind === kind)?.spec;
const templateOf = (all: readonly Resource[]) => all.find(({ spec }) => spec.template)?.spec.template;
const podOf = (all: readonly Resource[]): Pod => templateOf(all)?.spec as Pod;

/** The keys of each Secret. */
function secrets(): Readonly<Record<string, Readonly<Record<string, string>>>> {
  const words = "req -x509 -newkey ed25519 -nodes -subj /CN=quipu -keyout tls.key -out tls.crt";
  expect(spawnSync("openssl", words.split(" "), { cwd: directory }).status).toBe(0);
  const [key = "", crt = ""] = ["tls.key", "tls.crt"].map((name) => readFileSync(path.join(directory, name), "utf8"));
  return {
    keys: { "admin-secret": "a".repeat(32), "cluster-secret": "c".repeat(32), "datastore-password": "p$w 'd\n" },
    certificate: { "tls.key": key, "tls.crt": crt, "ca.crt": crt },
    authority: { "ca.crt": crt },
  };
}

/** Does what the kubelet does for a pod, below a directory, and returns the configuration that `quipu start` gets. */
function configurationOf({ containers: [container], volumes }: Pod, podName: string): Configuration {
  const root = mkdtempSync(path.join(directory, "pod-"));
  const all = secrets();
  for (const { name, mountPath } of container.volumeMounts) {
    mkdirSync(root + mountPath, { recursive: true });
    const { secretName = "", defaultMode: mode } = volumes.find((each) => each.name === name)?.secret ?? {};
    for (const [key, text] of Object.entries(all[secretName] ?? {}))
      writeFileSync(path.join(root, mountPath, key), text, { mode });
  }
  const ofImage = /^ENV (.*)$/m.exec(read("deploy/Dockerfile"))?.[1]?.split(" ") ?? [];
  const env = Object.fromEntries(ofImage.map((each) => each.split("="))) as Record<string, string>;
  const expand = (text: string): string =>
    text
      .replaceAll(/\$\$|\$\((\w+)\)/g, (same, name?: string) => (name === undefined ? "$" : (env[name] ?? same)))
      .replaceAll("/etc/quipu/", `${root}/etc/quipu/`);
  for (const { name, value, valueFrom } of container.env) {
    if (valueFrom !== undefined) expect(valueFrom).toEqual({ fieldRef: { fieldPath: "metadata.name" } });
    env[name] = expand(value ?? podName);
  }
  return loadConfiguration({ flags: {}, environment: env });
}

describe.skipIf(toolsMissing("helm"))("the Helm chart", () => {
  test.each([{}, { datastore }])("passes helm lint, and fits the image and the scrape job: %j", (values) => {
    expect(helm(["lint", "--strict"], values)).toMatchObject({ status: 0 });
    const all = render(values);
    const { securityContext, containers } = podOf(all);
    const user = Number(/^USER (\d+):\1$/m.exec(read("deploy/Dockerfile"))?.[1]);
    expect(securityContext).toMatchObject({ runAsUser: user, runAsGroup: user, fsGroup: user });
    const { respPort, httpPort, cluster, clusterPort, dataDirectory } = configurationOf(podOf(all), "shop-0");
    const ports = [respPort, httpPort, cluster?.listen.port, clusterPort];
    expect(containers[0].ports.map(({ containerPort }) => containerPort)).toEqual(ports);
    expect(read("deploy/Dockerfile")).toContain(`EXPOSE ${ports.join(" ")}\n`);
    expect(containers[0].volumeMounts).toContainEqual({ name: "data", mountPath: dataDirectory });
    expect(containers[0].image).toBe(`example/quipu:${version}`);
    const labels = Object.entries(templateOf(all)?.metadata.labels ?? {});
    const [, label, value] = /_pod_label_(\w+),.*\n *regex: (\w+);7380/.exec(read("docs/operate/monitoring.md")) ?? [];
    expect(labels.map(([name, text]) => [name.replaceAll(/\W/g, "_"), text])).toContainEqual([label, value]);
  });

  test("with an own log, three pods create the cluster, and the others join it", () => {
    const all = render({ replicas: 5 });
    expect(namesOf(all)).toEqual([
      "PodDisruptionBudget shop",
      "Service shop",
      "Service shop-nodes",
      "StatefulSet shop",
    ]);
    expect(specOf(all, "StatefulSet")).toMatchObject({ replicas: 5, serviceName: "shop-nodes" });
    const [first, fifth] = ["shop-0", "shop-4"].map((name) => configurationOf(podOf(all), name));
    const addresses = [0, 1, 2].map((number) => ({ host: `shop-${number}.shop-nodes`, port: 7381 }));
    expect([...(first?.cluster?.peers.values() ?? [])]).toEqual(addresses);
    expect(first?.adminSecrets?.values).toEqual(["a".repeat(32)]);
    expect(fifth?.cluster).toMatchObject({ join: addresses, advertise: { host: "shop-4.shop-nodes" } });
    expect(fifth?.cluster?.peers.size).toBe(0);
    // Scaling must not restart the pods.
    expect(templateOf(all)).toEqual(templateOf(render({})));
  });

  test("in a datastore, the pods have no lasting volume, and get the password from a file", () => {
    const all = render({ datastore: { ...datastore, tlsSecretName: "authority" } });
    expect(namesOf(all)).toEqual(["Deployment shop", "Job shop-init", "PodDisruptionBudget shop", "Service shop"]);
    expect(podOf(all).volumes).toContainEqual({ name: "data", emptyDir: {} });
    const { service } = configurationOf(podOf(all), "shop-x");
    expect(service).toMatchObject({ engine: "postgresql", login: { passwords: { values: ["p$w 'd"] } } });
    expect(service?.tls?.ca).toContain("CERTIFICATE");
    const open = render({ datastore: { url: "etcd://etcd:2379", hasPassword: false } });
    expect(configurationOf(podOf(open), "shop-x").service).toMatchObject({ engine: "etcd", login: undefined });
  });

  test.each([{}, { datastore }])("TLS covers clients, nodes and probes: %j", (values) => {
    const pod = podOf(render({ ...values, tls: { secretName: "certificate" } }));
    const { tls, cluster } = configurationOf(pod, "shop-0");
    for (const files of [tls?.files, cluster?.tls]) expect(files?.ca).toContain("CERTIFICATE");
    const probe = { httpGet: { scheme: "HTTPS" } };
    expect(pod.containers[0]).toMatchObject({ livenessProbe: probe, readinessProbe: probe });
  });

  test.each([{}, { datastore }])("a new cluster is protected, or says that it is insecure: %j", (values) => {
    const configurationWith = (changes: object, ...flags: string[]) =>
      configurationOf(podOf(render({ ...values, ...changes }, ...flags)), "shop-0");
    const byDefault = configurationWith({});
    expect([byDefault.insecure, new Exposure(byDefault, silentLog).risk]).toEqual([false, undefined]);
    expect(configurationWith({ ...plain, insecure: true }).insecure).toBe(true);
    expect(configurationWith(plain, "--is-upgrade")).toMatchObject({ insecure: false, tls: undefined });
  });

  test("only an installation creates the cluster in a datastore, with the nodes' access to it", () => {
    const values = { datastore: { ...datastore, tlsSecretName: "authority" }, serviceAccountName: "archiver" };
    const all = render(values);
    const hook = all.filter(({ kind }) => kind === "Job");
    expect(hook).toMatchObject([{ metadata: { annotations: { "helm.sh/hook": "pre-install" } } }]);
    expect(podOf(hook).containers).toMatchObject([{ args: ["cluster", "init", "--datastore", "$(QUIPU_DATASTORE)"] }]);
    const env = podOf(all).containers[0].env.filter(({ name }) => name.startsWith("QUIPU_DATASTORE"));
    const { volumes } = podOf(all);
    for (const pod of [podOf(all), podOf(hook)]) expect(pod).toMatchObject({ serviceAccountName: "archiver", volumes });
    expect(podOf(hook).containers[0].env).toEqual(env);
    expect(configurationOf(podOf(all), "shop-x").init).toBe(false);
    const insecure = render({ datastore, insecure: true }).filter(({ kind }) => kind === "Job");
    expect(podOf(insecure).containers[0].env).toContainEqual({ name: "QUIPU_INSECURE", value: "true" });
    for (const other of [render(values, "--is-upgrade"), render({ datastore: { ...datastore, init: false } })])
      expect(namesOf(other)).not.toContain("Job shop-init");
  });

  test.each([true, false])("an upgrade keeps the choice of an own cluster secret, which was %s", async (hadOwn) => {
    const hasOwn = (all) => podOf(all).containers[0].env.some(({ name }) => name === "QUIPU_CLUSTER_SECRET_FILE");
    // Like a release of 1.0.0, an insecure one has the secret in its datastore.
    const running = render({ datastore, insecure: !hadOwn });
    expect(hasOwn(running)).toBe(hadOwn);
    expect(hasOwn(await renderOver(running, { datastore, insecure: hadOwn }))).toBe(hadOwn);
  });

  test("an upgrade cannot switch between an own log and a datastore", async () => {
    await expect(renderOver(render({}), { datastore })).rejects.toThrow("cannot switch");
    await expect(renderOver(render({ datastore }), {})).rejects.toThrow("cannot switch");
  });

  test("an upgrade keeps the number of pods only if an autoscaler has chosen it", async () => {
    const running = render({ replicas: 7 });
    expect(specOf(await renderOver(running, { autoscaling: { mode: "external" } }), "StatefulSet")).toMatchObject({
      replicas: 7,
    });
    expect(specOf(await renderOver(running, {}), "StatefulSet")).toMatchObject({ replicas: 3 });
  });

  test("KEDA reads only this release's metric, and takes a missing one for an error", () => {
    const query = 'max(quipu_nodes_wanted{namespace="prod",pod=~"shop-[0-9]+"})';
    expect(specOf(render({ autoscaling: keda }, "--namespace", "prod"), "ScaledObject")).toMatchObject({
      triggers: [{ metadata: { query, ignoreNullValues: "false" } }],
    });
  });

  test("passes on settings of every type", () => {
    const given = { "request-steps": 3_000_000, "allow-flush": true, "log-level": "warn", label: ["a=1", "b=2"] };
    const configuration = configurationOf(podOf(render({ settings: given })), "shop-0");
    expect(configuration).toMatchObject({ requestSteps: 3_000_000, allowFlush: true, logLevel: "warn" });
    expect(configuration.cluster?.labels).toEqual(given.label);
  });

  test("autoscalers target the nodes, and never stop one that has an own log", () => {
    const byCpu = render({ datastore, replicas: 2, autoscaling: { mode: "cpu", maxReplicas: 8 } });
    const scaleTargetRef = { kind: "Deployment", name: "shop" };
    expect(specOf(byCpu, "HorizontalPodAutoscaler")).toMatchObject({ scaleTargetRef, minReplicas: 2, maxReplicas: 8 });
    expect(specOf(render({ datastore, autoscaling: keda }), "ScaledObject")).toMatchObject({ scaleTargetRef });
    const byKeda = render({ autoscaling: keda });
    expect(specOf(byKeda, "StatefulSet")).toMatchObject({ replicas: 3 });
    expect(specOf(byKeda, "ScaledObject")).toMatchObject({
      ...{ scaleTargetRef: { kind: "StatefulSet", name: "shop" }, minReplicaCount: 3, maxReplicaCount: 9 },
      advanced: { horizontalPodAutoscalerConfig: { behavior: { scaleDown: { selectPolicy: "Disabled" } } } },
      triggers: [{ metadata: { serverAddress: keda.prometheusUrl } }],
    });
  });

  test.each<readonly [string, object]>([
    ["image.repository is required", { image: { repository: "" } }],
    ["secretName is required", { secretName: "" }],
    ["accept the risk with insecure=true", plain],
    ["use datastore.init", { datastore, settings: { init: true } }],
    ["replicaCount", { replicaCount: 5 }],
    ["needs at least 3", { replicas: 2 }],
    ["is not the URL of a datastore", { datastore: { url: "mysql://db" } }],
    ["contains a password", { datastore: { url: "postgres://quipu:hunter2@db/shop" } }],
    ["contains a password", { datastore: { url: "postgres://quipu@db/shop?password=hunter2" } }],
    ["needs both a user", { datastore: { url: "etcd://etcd:2379" } }],
    ["tlsSecretName needs datastore.url", { datastore: { tlsSecretName: "authority" } }],
    ["engine does not work with datastore.url", { datastore, settings: { engine: "raft" } }],
    ["cpu needs datastore.url", { autoscaling: { mode: "cpu" } }],
    ["needs resources.requests.cpu", { datastore, autoscaling: { mode: "cpu" }, resources: { requests: null } }],
    ["needs autoscaling.prometheusUrl", { autoscaling: { mode: "keda" } }],
    ["less than replicas (10)", { replicas: 10, autoscaling: keda }],
    ["settings.resp-port is set by the chart", { settings: { "resp-port": 6379 } }],
    ["use tls.secretName", { settings: { tls: "/tls" } }],
    ["tls-optional needs tls.secretName", { ...plain, insecure: true, settings: { "tls-optional": true } }],
    ["lock out the probes", { settings: { "require-client-certificates": true } }],
    ...settingNames
      .filter((name) => settings[name].isSecret)
      .map((name) => [`settings.${name} would expose a secret`, { settings: { [name]: "hunter2" } }] as const),
  ])("refuses: %s", (message, values) => {
    const { status, stderr } = helm(["template", "shop"], values);
    expect(stderr).toContain(message);
    expect(stderr).not.toContain("hunter2");
    expect(status).toBe(1);
  });

  test("refuses a release name that no Service can have", () => {
    expect(helm(["template", "1.shop"], {}).stderr).toContain("cannot name a Service");
  });
});
