/**
 * Creates logs on a simulated coordination service, in real turns of the event loop. Time stands still while nothing
 * waits.
 */
import { SeededRandom } from "@quipu/core";
import { ModelEnsemble, type ModelServiceOptions } from "@quipu/simulator";
import { RunningClock } from "@quipu/simulator/testing";
import { onTestFinished } from "vitest";
import { externalEngine, type ExternalEngineOptions, type ExternalEngine } from "../src/mod.ts";

export class TestService {
  readonly clock = new RunningClock();
  readonly cluster: ModelEnsemble;
  #seed: number;

  constructor(options: Partial<ModelServiceOptions> & { readonly seed?: number } = {}) {
    onTestFinished(() => this.clock.stop());
    this.#seed = options.seed ?? 1;
    this.cluster = new ModelEnsemble({ clock: this.clock, random: this.#random(), ...options });
  }

  /** The engine of one more node. */
  engine(options: Partial<ExternalEngineOptions> = {}): ExternalEngine {
    const { clock } = this;
    return externalEngine({ service: this.cluster.connect(), clock, random: this.#random(), ...options });
  }

  #random(): SeededRandom {
    return new SeededRandom(this.#seed++);
  }
}
