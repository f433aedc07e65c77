// The strip above every page: the ensemble's state in a few words, since when, and the next step.

import { html, useLayoutEffect } from './vendor/preact.js';
import { age, date, plain, sentence } from './format.js';
import { Icon, Manual, Prose } from './parts.js';

/** @import { Ensemble, Finding, Me, Member, Poll } from './types.js' */
/** @typedef {{ tone: string, title: string, detail: string, next?: string, topic?: string }} Verdict */

/** @param {Member} member */
export function toneOf(member) {
  if (!member.address) return 'note';
  if (member.is_down) return 'bad';
  if (member.trouble || !member.serves) return 'warning';
  return ['leader', 'standalone'].includes(member.role) ? 'calm leads' : 'calm';
}

/** @param {Member} member */
export const roleOf = member => (member.is_down ? 'down' : member.role);

/** "for 5 min", or nothing if it is not known. @param {Member} member */
export const downFor = ({ down_since: since }) => (since ? `for ${since.is_exact ? '' : 'at least '}${age(since.at)}` : '');

/** "member 1", "members 1 and 3". @param {Member[]} members */
function named(members) {
  const ids = members.map(it => it.id);
  return ids.length === 1 ? `member ${ids[0]}` : `members ${ids.slice(0, -1).join(', ')} and ${ids.at(-1)}`;
}

/** @param {Ensemble} ensemble @returns {Verdict} */
function withoutLeader({ members, elections }) {
  const voters = members.filter(it => it.is_voter);
  const down = voters.filter(it => it.is_down);
  const up = voters.filter(it => it.address && !it.is_down);
  const since = elections[0] && !elections[0].leader ? `No leader for ${age(elections[0].began)}. ` : '';
  const lacksVoters = 2 * down.length >= voters.length;
  return {
    tone: 'bad',
    title: `${lacksVoters ? 'No quorum' : 'No leader'}: ${members.some(it => it.role === 'read-only') ? 'writes have stopped, and only read-only clients can read' : 'reads and writes have stopped'}`,
    detail: `${since}${up.length} of ${voters.length} voters ${up.length === 1 ? 'answers' : 'answer'} this member.`,
    next: lacksVoters ? `Start ${named(down)}, or repair the network.` : 'If the election does not end, check the network between the members.',
    topic: 'RingkeeperNoLeader',
  };
}

/** @param {Ensemble} ensemble @param {Me} me @returns {Verdict} */
function ofMembers(ensemble, me) {
  const { members } = ensemble;
  const leader = members.find(it => it.role === 'leader');
  if (!leader && !ensemble.is_in_quorum) return withoutLeader(ensemble);
  const serving = `${members.filter(it => it.serves).length} of ${members.length} members serve`;
  const unknown = members.filter(it => !it.address);
  const hasReserve = members.every(it => !it.is_critical);
  const margin = !leader || unknown.length > 0 ? '' : hasReserve ? 'Writes go on if one more voter fails.' : 'One more failure stops all writes.';
  const down = members.filter(it => it.is_down);
  if (down.length > 0) {
    const since = down.length === 1 && downFor(down[0]);
    return {
      tone: 'warning', title: `${sentence(named(down))} ${down.length === 1 ? 'is' : 'are'} down`,
      detail: `${since ? `Down ${since}. ` : ''}${serving}. ${margin}`, next: `Start ${named(down)}, and stop no other.`, topic: 'RingkeeperMemberDown/what-to-do',
    };
  }
  if (unknown.length > 0) {
    const next = 'Write the client ports into the server lines, or set `ringkeeper.consoleMembers`.';
    return { tone: 'note', title: 'Not all members can be asked', detail: `The client port of ${named(unknown)} is not known.`, next, topic: 'console' };
  }
  const behind = members.filter(it => it.trouble);
  if (behind.length > 0) {
    return {
      tone: 'warning', title: `${sentence(named(behind))} ${behind.length === 1 ? 'is' : 'are'} not in sync`,
      detail: `Member ${behind[0].id} ${behind[0].trouble}. ${margin}`, next: 'Look at its log, its disk and its network.', topic: 'RingkeeperMemberBehind',
    };
  }
  if (me.member && !members.some(it => it.id === me.member)) {
    return { tone: 'warning', title: 'This server is not a member', detail: `${serving}.`, next: 'Add it to the list, or stop it.', topic: 'member' };
  }
  return { tone: 'good', title: serving, detail: `Member ${leader?.id} leads. ${margin.replace('one more', 'one')}` };
}

/** Nothing before the first answer. @param {Poll<Ensemble>} ensemble @param {Me} me @param {Finding[]} findings @returns {Verdict | undefined} */
export function judge({ data, error }, me, findings) {
  if (error) {
    const since = data ? `The page shows what it told at ${date(data.heard)}, ${age(data.heard)} ago.` : '';
    const next = "See whether its process runs, or open another member's console.";
    if (!error.status) return { tone: 'gone', title: 'This server does not answer', detail: since, next };
    return { tone: 'gone', title: 'The state is not known', detail: `${sentence(error.message)}. ${since}` };
  }
  if (!data) return undefined;
  if (data.is_standalone && !data.is_ready) return { tone: 'bad', title: 'The server is not ready', detail: `${sentence(data.readiness)}.` };
  const verdict = data.is_standalone ? { tone: 'good', title: 'One server, serving', detail: 'Clients wait while it is stopped.' } : ofMembers(data, me);
  const unstartable = data.members.filter(it => it.would_not_start);
  if (['good', 'note'].includes(verdict.tone) && unstartable.length > 0) {
    return {
      tone: 'warning', title: `${data.is_standalone ? 'This server' : sentence(named(unstartable))} would not start again`, detail: `${verdict.title}.`,
      next: 'Do not stop it. Run `ringkeeper check-config` on its zoo.cfg.', topic: 'RingkeeperConfigurationNotInForce/what-to-do',
    };
  }
  const bad = ['good', 'note'].includes(verdict.tone) && findings.find(it => it.level === 'bad' && it.topic !== 'RingkeeperNoLeader');
  return bad ? { tone: 'warning', title: `${bad.title}: ${bad.detail}`, detail: `${verdict.title}.`, next: adviceOf(bad), topic: bad.topic } : verdict;
}

/** Without the command that shows the manual's page: here that is a link. @param {Finding} finding */
export const adviceOf = finding => finding.advice.split(' More: ')[0];

/** The address of the same page at another member. @param {Member} member */
export const consoleOf = member => `${location.protocol}//${member.console}/${location.hash}`;

/** @param {{ verdict?: Verdict, ensemble?: Ensemble, me: Me }} props */
export function Strip({ verdict, ensemble, me }) {
  const { tone = 'note', title = 'Asking the members…', detail = '', next, topic } = verdict ?? {};
  useLayoutEffect(() => void (document.documentElement.dataset.state = tone), [tone]);
  const members = ensemble && !ensemble.is_standalone ? ensemble.members : [];
  /** @param {Member} it */
  const pill = it => tone === 'gone'
    ? it.console && it.id !== me.member && html`<a class="wide-pill" href=${consoleOf(it)}>Open ${it.id}</a>`
    : html`<a class=${toneOf(it)} href="#/member/${it.id}" title=${roleOf(it)} aria-label="Member ${it.id}: ${roleOf(it)}">${it.id}</a>`;
  return html`
    <section class="strip" data-tone=${tone} aria-label="Status">
      <${Icon} name=${tone} />
      <div>
        <strong aria-live="polite">${title}</strong> <span>${plain(detail)}</span>
        ${next && html`<p><b>Next:</b> <${Prose} text=${next} /> ${topic && html`<${Manual} topic=${topic}>What to do<//>`}</p>`}
      </div>
      <span class="pills">${members.map(pill)}</span>
    </section>`;
}
