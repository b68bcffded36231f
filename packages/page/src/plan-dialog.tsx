/** The dialog that moves a customer to another plan. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Action } from "./action.tsx";
import { DialogButton } from "./dialogs.tsx";
import { customerPath, type Membership } from "./plan-requests.ts";
import { limitText, named } from "./plans.ts";
import { isOpen, sentChanges } from "./sent-changes.ts";
import { ask } from "./server.ts";

export interface ChangePlanProps {
  readonly membership: Membership;
  /** Formats the equivalent command line. */
  readonly commandOf: (words: readonly string[]) => string;
  readonly onDone: () => void;
}

export function ChangePlan(props: ChangePlanProps): JSX.Element {
  const title = `Change plan of ${props.membership.customer}`;
  return <DialogButton name="Change plan" title={title} dialog={<PlanDialog {...props} title={title} />} />;
}

/** The choice for a customer without a plan of its own. No plan has this name. */
const byDefault = "";

function PlanDialog({
  membership,
  commandOf,
  onDone,
  title,
}: ChangePlanProps & { readonly title: string }): JSX.Element {
  const { database, file, customer, state } = membership;
  const key = `${file.prefix}{${customer}}`;
  const id = `plan ${database} ${key}`;
  const present = state?.isOwnPlan === true ? state.plan : byDefault;
  const sent = sentChanges.get(id);
  const unconfirmed = isOpen(sent) ? sent?.form?.["plan"] : undefined;
  const [plan, setPlan] = useState(unconfirmed ?? present);
  const run = async (): Promise<string> => {
    await ask("PUT", customerPath(membership), { plan: plan === byDefault ? null : plan });
    if (plan !== byDefault) return `The plan is now ${plan}.`;
    return file.default === undefined ? "The customer now has no plan." : "The customer now has the default plan.";
  };
  const isChange = plan !== present || unconfirmed !== undefined;
  const limits = Object.entries(named(file.plans, plan === byDefault ? (file.default ?? "") : plan) ?? {});
  return (
    <Action
      name="Change plan"
      {...{ title, id, run }}
      form={{ plan }}
      command={isChange ? commandOf(["Q.PLAN", key, plan === byDefault ? "DEFAULT" : plan]) : undefined}
      missing="Choose another plan to continue."
      onEnd={onDone}
    >
      <div class="fields">
        <label>
          Plan
          <select value={plan} onChange={(event) => setPlan(event.currentTarget.value)}>
            <option value={byDefault}>{file.default === undefined ? "None" : `The default (${file.default})`}</option>
            {Object.keys(file.plans).map((name) => (
              <option key={name} value={name}>
                {name}
              </option>
            ))}
          </select>
        </label>
      </div>
      {limits.map(([name, limit]) => (
        <div key={name}>
          {name} <span class="note">{limitText(limit)}</span>
        </div>
      ))}
      <p class="note">
        {plan === byDefault && file.default === undefined
          ? "Without a plan, all of this customer's requests fail."
          : "The plan applies at once. Usage so far is kept, and open passes keep their limits."}
      </p>
    </Action>
  );
}
