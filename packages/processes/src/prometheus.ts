/** Starts Debian's Prometheus on this machine, to scrape the metrics of Quipu servers. */
import { writeFileSync } from "node:fs";
import path from "node:path";
import { freePort } from "@quipu/platform/process/free-port";
import { ServerProcess } from "@quipu/platform/process/server-process";
import { missing } from "./etcd.ts";

const program = "/usr/bin/prometheus";
const startTimeoutMs = 60_000;

/** Undefined if Prometheus is installed, otherwise a message. Throws under CI, where it is required. */
export function prometheusMissing(): string | undefined {
  return missing("prometheus", [program, "/usr/bin/promtool"]);
}

export interface PrometheusOptions {
  /** The directory for the configuration and the data of Prometheus. */
  readonly directory: string;
  /** The configuration, in the form of prometheus.yml; JSON is YAML too. */
  readonly configuration: object;
}

export interface Alert {
  readonly labels: Readonly<Record<string, string>>;
  readonly annotations: Readonly<Record<string, string>>;
  readonly state: "pending" | "firing";
}

export class Prometheus {
  readonly #process: ServerProcess;
  readonly #url: string;

  private constructor(process: ServerProcess, url: string) {
    this.#process = process;
    this.#url = url;
  }

  static async start({ directory, configuration }: PrometheusOptions): Promise<Prometheus> {
    const file = path.join(directory, "prometheus.yml");
    writeFileSync(file, JSON.stringify(configuration));
    const address = `127.0.0.1:${await freePort()}`;
    const process = new ServerProcess({
      name: "prometheus",
      program,
      arguments: [
        ...[`--config.file=${file}`, `--storage.tsdb.path=${path.join(directory, "data")}`],
        ...[`--web.listen-address=${address}`, "--log.level=warn"],
      ],
    });
    const url = `http://${address}`;
    await process.untilReady(async () => (await fetch(`${url}/-/ready`)).ok, startTimeoutMs);
    return new Prometheus(process, url);
  }

  async alerts(): Promise<readonly Alert[]> {
    const { data } = (await (await fetch(`${this.#url}/api/v1/alerts`)).json()) as {
      readonly data: { readonly alerts: readonly Alert[] };
    };
    return data.alerts;
  }

  /** The values of an instant query, with their labels. */
  async query(expression: string): Promise<readonly (readonly [labels: Alert["labels"], value: number])[]> {
    const response = await fetch(`${this.#url}/api/v1/query?query=${encodeURIComponent(expression)}`);
    const { data, error } = (await response.json()) as {
      readonly data?: {
        readonly result: readonly { readonly metric: Alert["labels"]; readonly value: readonly [number, string] }[];
      };
      readonly error?: string;
    };
    if (data === undefined) throw new Error(`${expression}: ${error}`);
    return data.result.map(({ metric, value }) => [metric, Number(value[1])]);
  }

  async stop(): Promise<void> {
    await this.#process.stop("SIGKILL");
  }
}
