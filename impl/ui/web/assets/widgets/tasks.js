// A task is one run of something that the user has asked for. It is pending, done, failed or unknown, and says which.
//
// Its steps are up to three functions, each of which receives the task:
//   submit   makes the requests. It passes the task to each write, one at a time, and ``task.signal`` to other requests.
//   isDone   finds out whether the writes have taken effect although no node has said so. It never repeats them.
//   done     follows once they have, even if the user canceled too late.
// Beside them, ``doubt`` can replace the sentence for an unknown outcome, and ``endsSession`` says that ``isDone`` needs none.
//
// A stalled node can execute an unanswered attempt at any later time. So an effect that is absent is only absent so far.

import { NoResponse, sleep } from "../cluster/cluster.js";
import { setText } from "./dom.js";
import { TaskNotice, clearFinishedNotices, frontDialog } from "./task_notices.js";

const PENDING_AFTER_MS = 1000; // a prompt response needs no words
const PLACE_CHECK_MS = 1000; // how soon a task notices that its form has left the page
const RECHECK_DELAYS_S = [5, 10, 15, 30, 60, 120, 180, 180]; // ten minutes; a check may use up a login attempt
const DOUBT = "This may have taken effect.";
const KEEPS_CHECKING = "A delayed request may still arrive, so this page keeps checking.";
const STOPPED_CHECKING = "This page has stopped checking.";
const ANONYMOUS_TITLE = "An action before the logout"; // a task's own title may name a private chat

const watched = new Map(); // the tasks that keep checking, by title

export class Task {
  /** The task shows its state in the element ``place`` while that is on the page, and otherwise in a notice under ``title``. */
  constructor(title, place = null) {
    this.title = title;
    this.place = place;
    this.notice = new TaskNotice(title);
    this.canceled = new AbortController();
    this.signal = this.canceled.signal;
    this.state = "pending";
    this.hasWritten = false;
    this.doubts = 0; // attempts of the current write that may have taken effect
    this.wasInDoubt = false; // whether ``isDone`` had to be asked
    this.isAbsent = false; // whether it has found no effect of those attempts
    this.session = null; // a signal for the end of the session in which they were made
    this.progress = ""; // the steps set this to a sentence about what remains if the task ends early
  }

  /** ``Cluster.request`` calls this and the next. */
  noteAttempt(session) {
    this.doubts += 1;
    this.session = session;
    watched.delete(this.title); // an earlier run would mistake this one's effect for its own
  }

  noteResponse(status) {
    if (status < 300) {
      this.hasWritten = true;
      this.doubts = 0;
    } else if (status < 500 || status === 503) this.doubts -= 1; // this attempt had no effect
  }

  /** Stop the retries and all later steps. */
  cancel() {
    this.canceled.abort();
    if (this.state === "pending") this.showPending();
    if (this.state === "unknown") this.showUnknown();
  }

  /** Return whether the task is done, once a node has told. Only ``done`` learns of a later effect. Closing ``dialog`` cancels it. */
  async run(steps, dialog) {
    const { submit, isDone, done, doubt = DOUBT } = steps;
    const finished = new AbortController();
    dialog?.addEventListener("close", () => this.cancel(), { signal: finished.signal });
    this.doubt = doubt;
    this.endsSession = steps.endsSession;
    clearFinishedNotices();
    this.showPending();
    try {
      try {
        await submit(this);
      } catch (error) {
        if (!(await this.findOut(isDone))) throw error;
      }
      await this.finish(done);
      return true;
    } catch (error) {
      if (this.doubts && this.isAbsent) this.watch(steps, error).finally(() => this.isWatched && watched.delete(this.title));
      else this.show("failed", ...this.explain(error));
      if (error.kind === "unauthenticated") throw error; // leads to the login form
      return false;
    } finally {
      finished.abort();
    }
  }

  async finish(done) {
    this.showPending();
    await done?.(this);
    this.show("done", this.signal.aborted && this.hasWritten && "This has taken effect."); // otherwise the page shows the result
  }

  /** Return whether a task whose ``submit`` has failed is done all the same. The doubts remain if nothing can tell. */
  async findOut(isDone) {
    if (!this.doubts || !isDone) return false;
    this.wasInDoubt = true;
    this.showUnknown();
    for (;;) {
      try {
        return await this.check(isDone);
      } catch (error) {
        if (!(error instanceof NoResponse)) return false; // so the loop lasts as long as the outage or the session
      }
    }
  }

  /** Return whether the task is done. New ``progress`` also ends the doubts: the attempt has landed, but that is not all. */
  async check(isDone) {
    const { progress } = this;
    const hasTakenEffect = await isDone(this);
    this.isAbsent = !hasTakenEffect && this.progress === progress;
    if (!this.isAbsent) this.doubts = 0;
    this.hasWritten ||= hasTakenEffect;
    return hasTakenEffect;
  }

  get isWatched() {
    return watched.get(this.title) === this;
  }

  /** Keep checking for an effect that is absent so far, and report it in a notice. The form is free for another try. */
  async watch({ isDone, done }, error) {
    const soFar = [this.causeOf(error), this.progress ? "This is not complete so far." : "This has not taken effect so far.", this.progress];
    this.show("failed");
    this.canceled.abort(); // the user has moved on, so ``done`` must not navigate
    this.show("failed", ...soFar, KEEPS_CHECKING);
    watched.set(this.title, this);

    const canTell = () => this.isWatched && (this.endsSession || !this.session.aborted);
    for (const delay_s of RECHECK_DELAYS_S) {
      await sleep(1000 * delay_s, this.session);
      if (!canTell()) break;
      const hasTakenEffect = await this.check(isDone).catch(() => null);
      if (!canTell()) break;
      if (hasTakenEffect) return this.finish(done).catch((late) => this.show("failed", ...this.explain(late)));
      if (!this.doubts) return this.show("failed", ...this.explain(error));
      const sentences = hasTakenEffect === null ? [this.doubt, this.progress] : soFar;
      if (this.notice.isShown) this.show("failed", ...sentences, KEEPS_CHECKING);
    }
    if (this.notice.isShown) this.show("failed", this.doubt, this.progress, STOPPED_CHECKING);
  }

  /** Return the sentence for an error, unless the user has caused it or it is over. */
  causeOf(error) {
    const isStopped = this.signal.aborted || error.name === "AbortError";
    const isOutageOver = this.wasInDoubt && error instanceof NoResponse;
    return !isStopped && !isOutageOver && error.message;
  }

  /** Return the sentences for a task that has ended with an error. */
  explain(error) {
    const cause = this.causeOf(error);
    if (this.doubts) return [this.doubt, this.progress];
    if (!this.hasWritten && !this.wasInDoubt) return [cause];
    if (this.progress) return [cause, "This was not completed.", this.progress];
    return ["This has taken effect.", cause]; // only what follows the write has failed
  }

  showPending() {
    this.show("pending");
    if (this.signal.aborted && !this.hasWritten) return;
    const text = this.signal.aborted ? "It is too late to stop all of this. Waiting for the server …" : "Waiting for the server …";
    this.timer = setTimeout(() => this.show("pending", text), PENDING_AFTER_MS);
  }

  showUnknown() {
    this.show("unknown", this.doubt, this.progress, "Finding out as soon as the server responds …");
  }

  show(state, ...sentences) {
    clearTimeout(this.timer);
    this.state = state;
    const text = sentences.filter(Boolean).join(" ");
    if (this.session?.aborted && !this.endsSession) this.notice.title = ANONYMOUS_TITLE;
    const isFinished = state === "done" || state === "failed";
    if (this.place?.isConnected && !this.signal.aborted) {
      this.place.setAttribute("data-state", state);
      setText(this.place, text);
      if (text && !isFinished) this.timer = setTimeout(() => this.show(state, text), PLACE_CHECK_MS);
    } else if (!text) this.notice.remove();
    else if (isFinished) this.notice.showFinished(text);
    else this.notice.showPending(text, state === "pending" && !this.signal.aborted ? () => this.cancel() : null);
  }
}

/** Return a step ``done`` that calls ``follow`` only for an effect that has landed after ``run`` has returned. */
export const ifLate = (follow) => (task) => task.isWatched && follow();

/** Run a task that has no form, and return whether it is done. Closing the dialog in front cancels it. */
export function runTask(title, steps) {
  return new Task(title).run(steps, frontDialog());
}
