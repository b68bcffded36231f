/**
 * The request handler in front of a node's only shard, or of its router, that completes decisions under plans
 * (docs/design/plans.md#shared-limits). Callers that have never sent a decision pass straight through.
 */
import { isDecision } from "@quipu/state";
import type { Caller, HandlerRequest, RequestHandler } from "../requests/caller.ts";
import { DelegatingHandler } from "../requests/delegating-handler.ts";
import { Router } from "../router/router.ts";
import type { CoverageOf } from "../router/whole-operations.ts";
import { DecidingCaller } from "./deciding-caller.ts";
import type { Decisions } from "./decisions.ts";

export class DecisionHandler extends DelegatingHandler {
  readonly #decisions: Decisions;

  constructor(handler: RequestHandler, decisions: Decisions) {
    super(handler);
    this.#decisions = decisions;
  }

  /** Called at the first split. */
  routeThrough(router: Router): void {
    this.handler = router;
    void this.#decisions.close();
  }

  /** See {@link Router.askingOnly}. With one shard there is no router, and only one master. */
  askingOnly(coverageOf: CoverageOf): DecisionHandler {
    const { handler } = this;
    return handler instanceof Router ? new DecisionHandler(handler.askingOnly(coverageOf), this.#decisions) : this;
  }

  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    // Only this class writes the field.
    const deciding = caller.deciding as DecidingCaller | undefined;
    if (deciding === undefined) {
      if (request.type !== "write" || !isDecision(request.command)) return this.handler.submit(caller, tag, request);
      caller.deciding = new DecidingCaller(caller, this.#decisions, this.#forward);
      return this.submit(caller, tag, request);
    }
    // Their caller has nothing but reads in progress.
    if (request.type === "read" || request.type === "readAfter") return this.handler.submit(caller, tag, request);
    deciding.forward = this.#forward;
    deciding.submit(tag, request);
  }

  readonly #forward: RequestHandler["submit"] = (caller, tag, request) => this.handler.submit(caller, tag, request);

  override get overloaded(): boolean {
    return this.handler.overloaded || this.#decisions.parked.areTooMany;
  }

  /** Stops the background work. */
  close(): Promise<void> {
    return this.#decisions.close();
  }
}
