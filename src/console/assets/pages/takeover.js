// Replacing Apache's members one by one: the order, the commands, and a light for the next one.

import { html } from '../vendor/preact.js';
import { sentence } from '../format.js';
import { Asked, Bar, Card, Heading, Notice, Status, Table } from '../parts.js';
import { Role, software } from './ensemble.js';

const isOurs = member => member.serves && !member.is_apache;

/** The leader goes last, so there is only one election. */
const rank = member => (isOurs(member) ? 0 : !member.serves ? 1 : { observer: 2, leader: 4 }[member.role] ?? 3);

function Light({ next }) {
  if (!next) return html`<${Notice} tone="good"><strong>Nothing is left to take over.</strong><//>`;
  if (!next.serves) return html`<${Notice} tone="warning"><strong>Wait for member ${next.id}.</strong> It does not serve. Stop no other until it does.<//>`;
  if (next.must_stay) return html`<${Notice} tone="warning"><strong>Do not stop member ${next.id} yet.</strong> ${sentence(next.must_stay)}<//>`;
  return html`<${Notice} tone="good"><strong>Member ${next.id} may be stopped now.</strong> The others keep the quorum, and its clients move to them.<//>`;
}

const Steps = ({ next }) => html`
  <${Card} title="On the host of member ${next.id}">
    <ol class="steps">
      <li>Install ringkeeper, and let it look at Apache's installation. Read in the plan what differs.
        <pre>${'ringkeeper adopt /etc/zookeeper/conf > plan.sh'}</pre></li>
      <li>Write the new configuration, and check it. Apache still runs.<pre>sh plan.sh prepare</pre></li>
      <li>Stop Apache when the others can spare it, convert the data, and start ringkeeper.<pre>sh plan.sh move</pre></li>
    </ol>
    <p class="foot">Apache's files stay as they are. <code>sh plan.sh back</code> returns the member to Apache, with the newest data.</p>
  <//>`;

export default ({ ensemble }) => html`
  <${Heading} title="Take over" lead="Replace Apache's members one at a time, while clients keep their sessions." />
  <${Asked} for=${ensemble}>${it => {
    const members = it.members.toSorted((one, other) => rank(one) - rank(other));
    const done = members.filter(isOurs).length;
    const next = members[done];
    const columns = [
      ['Member', member => html`<strong class="id">${member.id}</strong><span class="mono soft">${member.address}</span>`],
      ['Role', member => html`<${Role} member=${member} />`, 'bare'],
      ['Software', software, 'minor'],
      ['Turn', member => (isOurs(member) ? html`<${Status} tone="good">Done<//>` : member === next ? html`<strong>Next</strong>` : 'Later')],
    ];
    return html`
      ${!ensemble.error && html`<${Light} next=${next} />`}
      <${Card} title="${done} of ${members.length} members run ringkeeper" aside=${html`<span class="progress"><${Bar} parts=${[done]} of=${members.length} /></span>`}>
        <${Table} label="Order" columns=${columns} rows=${members} />
      <//>
      ${next && html`<${Steps} next=${next} />`}`;
  }}<//>`;
