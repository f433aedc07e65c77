// What has happened to the ensemble: elections, restores, members that went down or came back, changes of the list.

import { html } from './vendor/preact.js';
import { age, date, duration, plain } from './format.js';
import { Badge, Card, Empty } from './parts.js';

/** @import { Election, Ensemble, MemberEvent } from './types.js' */
/** @typedef {{ at: number, tone: string, title: string, detail: string, members: (string | undefined)[], epoch?: number }} Entry */

/** @param {Election} it */
function outcome({ leader, former, is_restore }) {
  if (!leader) return 'An election is going on';
  if (is_restore) return `A backup was restored at member ${leader}`;
  if (!former) return `Member ${leader} leads`;
  return former === leader ? `Member ${leader} stayed the leader` : `Member ${leader} took over from member ${former}`;
}

/** @param {Election} it @returns {Entry} */
const ofElection = it => ({
  at: it.began, tone: it.leader ? '' : 'bad', title: outcome(it), members: [it.leader, it.former], epoch: it.epoch,
  detail: `Cause: ${it.cause}. ${it.leader ? `This member had no leader for ${duration(it.took_ms)}.` : ''}`,
});

const WORDS = {
  down: ['bad', 'went down', 'The leader lost its connection to it.'],
  up: ['good', 'joined', 'It is in sync with the leader.'],
  added: ['calm', 'was added to the list', ''],
  changed: ['calm', 'was changed in the list', ''],
  removed: ['calm', 'was taken off the list', ''],
};

/** @param {MemberEvent} it @returns {Entry} */
function ofEvent({ at, kind, member, line, is_exact }) {
  const [tone, what, detail] = WORDS[kind];
  return { at, tone, title: `Member ${member} ${what}`, members: [member], detail: line ?? (is_exact ? detail : 'It may have happened earlier: this is when a console asked.') };
}

/** `member`: only what concerns that one. @param {{ ensemble: Ensemble, member?: string }} props */
export function Timeline({ ensemble, member }) {
  /** A lost leader precedes the election that it caused, also if another member's clock has dated it. @param {MemberEvent} event */
  const dated = event => {
    const caused = ensemble.elections.find(it => it.epoch && it.epoch === event.before_epoch);
    return caused ? { ...event, at: Math.min(event.at, caused.began - 1) } : event;
  };
  const all = [...ensemble.events.map(dated).map(ofEvent), ...ensemble.elections.map(ofElection)].sort((one, other) => other.at - one.at);
  const entries = all.filter(it => !member || it.members.includes(member));
  return html`
    <${Card} title="Timeline" aside="What the running members remember">
      ${entries.length === 0 ? html`<${Empty}>Nothing has happened.<//>` : html`
        <ol class="timeline">${entries.map(it => html`
          <li>
            <div class="when">${age(it.at)} ago<small>${date(it.at)}</small></div>
            <div class="what">
              <i class=${it.tone} /><strong>${it.title}</strong> ${it.epoch && html`<${Badge}>epoch ${it.epoch}<//>`}
              <p class="soft">${plain(it.detail)}</p>
            </div>
          </li>`)}
        </ol>`}
    <//>`;
}
