/** The activity of a simulated node, which rests as early as possible, so that this happens between faults. */
import { Activity } from "@quipu/shard";

export class CountedActivity extends Activity {
  readonly #onStirredAtRest: () => void;

  constructor(onStirredAtRest: () => void) {
    super(0);
    this.#onStirredAtRest = onStirredAtRest;
  }

  override stir(stimulus: Parameters<Activity["stir"]>[0]): void {
    if (this.isResting) this.#onStirredAtRest();
    super.stir(stimulus);
  }
}
