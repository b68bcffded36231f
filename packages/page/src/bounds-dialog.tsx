/** The dialog that changes the bounds of a counter. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Action } from "./action.tsx";
import { type BoundChoice, type BoundsChange, boundsChange, type BoundsChoice } from "./bound-change.ts";
import { DialogButton } from "./dialogs.tsx";
import { ask } from "./server.ts";

export interface ChangeBoundsProps {
  readonly database: number;
  readonly name: string;
  /** The bounds at the time when the dialog is opened. */
  readonly bounds: BoundsChoice;
  /** Formats the equivalent command line. */
  readonly commandOf: (words: readonly string[]) => string;
  readonly onDone: () => void;
}

export function ChangeBounds(props: ChangeBoundsProps): JSX.Element {
  const title = `Change bounds of ${props.name}`;
  return <DialogButton name="Change bounds" title={title} dialog={<BoundsDialog {...props} />} />;
}

function BoundsDialog({ database, name, bounds: before, commandOf, onDone }: ChangeBoundsProps): JSX.Element {
  const [choice, setChoice] = useState(before);
  const change = changeOrProblem(before, choice);
  const run = async (): Promise<string> => {
    if (change === undefined || change instanceof Error) return "Nothing changed.";
    await ask("PATCH", `/v1/key-rules/${encodeURIComponent(name)}?database=${database}`, change.body);
    return "Bounds updated.";
  };
  return (
    <Action
      name="Change bounds"
      title={`Change bounds of ${name}`}
      command={
        change === undefined || change instanceof Error ? undefined : commandOf(["Q.BOUND", name, ...change.words])
      }
      id={`bounds ${database} ${name}`}
      missing={change === undefined ? "Change a bound to continue." : undefined}
      run={run}
      onEnd={onDone}
    >
      <div class="fields">
        <Bound name="Minimum" choice={choice.min} onChange={(min) => setChoice({ ...choice, min })} />
        <Bound name="Maximum" choice={choice.max} onChange={(max) => setChoice({ ...choice, max })} />
      </div>
      <p class="note">
        Bounds also apply to later windows. A value outside them is kept, and can only move toward them.
      </p>
      {change instanceof Error && <p role="alert">{change.message}</p>}
    </Action>
  );
}

function changeOrProblem(before: BoundsChoice, now: BoundsChoice): BoundsChange | Error | undefined {
  try {
    return boundsChange(before, now);
  } catch (error) {
    return error as Error;
  }
}

interface BoundProps {
  readonly name: string;
  readonly choice: BoundChoice;
  readonly onChange: (choice: BoundChoice) => void;
}

function Bound({ name, choice: { text, isNone }, onChange }: BoundProps): JSX.Element {
  return (
    <div>
      <label>
        {name}
        <input
          inputMode="numeric"
          value={isNone ? "" : text}
          placeholder={isNone ? "none" : "inherit from rule"}
          disabled={isNone}
          onInput={(event) => onChange({ text: event.currentTarget.value, isNone })}
        />
      </label>
      <label>
        <input
          type="checkbox"
          checked={isNone}
          onChange={(event) => onChange({ text, isNone: event.currentTarget.checked })}
        />{" "}
        No {name.toLowerCase()}
      </label>
    </div>
  );
}
