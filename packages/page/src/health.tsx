/** One sentence on the cluster's health, and the commands that repair it. */
import type { JSX } from "preact";
import { withEndpoint } from "./format.ts";
import type { HealthSection } from "./overview.ts";
import { Command } from "./parts.tsx";

export interface HealthProps {
  readonly health: HealthSection;
  /** True if the view has its own heading, so that the sentence is shown as a paragraph. */
  readonly isBeside?: boolean;
}

export function Health({ health: { level, sentence, remedies }, isBeside = false }: HealthProps): JSX.Element {
  return (
    <div class={`health ${level}${isBeside ? " beside" : ""}`} role="status">
      {isBeside ? <p>{sentence}</p> : <h1>{sentence}</h1>}
      {remedies.length > 0 && (
        <dl>
          {remedies.map(({ when, command, asksNode }) => (
            <div key={command + when}>
              <dt>{when}</dt>
              <dd>
                <Command text={asksNode ? withEndpoint(command, location.origin) : command} />
              </dd>
            </div>
          ))}
        </dl>
      )}
    </div>
  );
}
