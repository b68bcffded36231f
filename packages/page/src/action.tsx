/** A form for one change: it shows the equivalent command line, a button to confirm, and then the result. */
import type { ComponentChildren, JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { titleId } from "./dialogs.tsx";
import { Command } from "./parts.tsx";
import { isOpen, lostText, noteChange, type SentChange, sentChanges, useSentChanges } from "./sent-changes.ts";
import { RequestFailed } from "./server.ts";
import { visibleText } from "./visible-text.ts";

export interface ActionProps {
  /** The label of the button. */
  readonly name: string;
  readonly title: string;
  /** Names the subject of the change, so that its dialog finds an earlier attempt. Default: `title`. */
  readonly id?: string;
  /** The fields that {@link SentChange} keeps. */
  readonly form?: SentChange["form"];
  /** Says what `command` is waiting for. */
  readonly missing?: string | undefined;
  /** The equivalent command line. Undefined while a required field is not filled in. */
  readonly command: string | undefined;
  /** Makes the change. Resolves to a description of the result, or rejects with the server's error. */
  readonly run: () => Promise<string>;
  /** Called after each attempt, since one that has failed may have changed something too. */
  readonly onEnd?: (() => void) | undefined;
  /** Input fields, or an explanation of the change. */
  readonly children?: ComponentChildren;
}

/** The first click of a double click may have put another button under the pointer, such as the one that confirms. */
function ignoreSecondClick(event: MouseEvent): void {
  if (event.detail <= 1) return;
  event.preventDefault();
  event.stopPropagation();
}

const runningText = "The request was sent, and its outcome is still open. Closing the dialog does not cancel it.";

function failureOf(error: unknown, wasOpen: boolean): Pick<SentChange, "state" | "text"> {
  if (!(error instanceof RequestFailed)) return { state: "unknown", text: lostText };
  if (error.outcome === "unknown")
    return { state: "unknown", text: `The change may or may not have been applied: ${error.message}` };
  if (wasOpen) return { state: "unknown", text: `${error.message}. The earlier attempt may have been applied.` };
  return { state: "refused", text: error.message };
}

async function send({ title, id = title, command, form, run, onEnd }: ActionProps): Promise<void> {
  const before = sentChanges.get(id);
  if (command === undefined || before?.state === "running" || before?.state === "done") return;
  const sent = { title, command, form, state: "running", text: runningText } as const;
  noteChange(id, sent);
  const end = await run().then(
    (text) => ({ state: "done", text }) as const,
    (error: unknown) => failureOf(error, isOpen(before)),
  );
  // The user has signed out meanwhile.
  if (sentChanges.get(id) !== sent) return;
  noteChange(id, { ...sent, ...end });
  onEnd?.();
}

/** The content of a dialog that confirms and makes one change. */
export function Action(props: ActionProps): JSX.Element {
  const { name, title, id = title, missing, children } = props;
  useSentChanges();
  const sent = sentChanges.get(id);
  const [isRunning, isDone] = [sent?.state === "running", sent?.state === "done"];
  const command = isRunning || isDone ? sent?.command : props.command;
  const close = useRef<HTMLButtonElement>(null);
  useEffect(() => () => void (isOpen(sentChanges.get(id)) || noteChange(id, undefined)), []);
  // The button that had the focus is gone.
  useEffect(() => {
    if (isDone) close.current?.focus();
  }, [isDone]);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    void send(props);
  };
  return (
    <form onSubmit={submit}>
      <h2 id={titleId}>{visibleText(title)}</h2>
      {!isDone && children}
      {command === undefined ? (
        missing !== undefined && <p>{missing}</p>
      ) : (
        <p>
          <Command text={command} />
        </p>
      )}
      {isRunning && <p aria-live="polite">{runningText}</p>}
      {sent !== undefined && !isRunning && (
        <p role={isDone ? "status" : "alert"} class={isDone ? undefined : "empty"}>
          {visibleText(sent.text)}
          {sent.state === "unknown" && " It is safe to send the same change again."}
        </p>
      )}
      <div class="buttons" onClickCapture={ignoreSecondClick}>
        <button ref={close} type="button" onClick={(event) => event.currentTarget.closest("dialog")?.close()}>
          {isDone || isOpen(sent) ? "Close" : "Cancel"}
        </button>
        {!isDone && (
          <button type="submit" aria-disabled={isRunning} disabled={command === undefined}>
            {name}
          </button>
        )}
      </div>
    </form>
  );
}
