<?php

declare(strict_types=1);

namespace Consentd;

/**
 * One pass over an outbox. All clients share the design: see client/README.md.
 *
 * @internal
 * @phpstan-import-type Row from StoredForms
 */
final class Delivery
{
    /**
     * @var array<string, array<string, bool>> the queued rows whose opt-outs are acknowledged. Each
     *     maps to the choices that must pass a probe before the row is sent again.
     */
    public array $held = [];

    private array $done = [];
    private array $queued = []; // people with an earlier form that isn't done
    private array $optedOut = []; // people with an opt-out that is done, but not yet marked
    private array $probed = [];

    /** @param array<string, array<string, bool>> $earlier the held rows of the last pass */
    public function __construct(
        private readonly ExtendedClient $consentd, private readonly array $earlier,
    ) {
    }

    /**
     * @param iterable<Row> $forms
     * @return list<int> the ids of the forms that are done
     */
    public function run(iterable $forms): array
    {
        $rows = [];
        foreach ($forms as $row) { // an open cursor could lock the database during an outage
            $rows[serialize([$row[0], $row[1], $row[2], $row[3]])] = $row;
        }
        $this->held = array_intersect_key($this->earlier, $rows);

        // Rows that may have an unacknowledged opt-out go first.
        foreach ($rows as $key => [, $subject]) {
            if (isset($this->earlier[$key])) {
                $this->queued[$subject] = true;
            } else {
                $this->send($key, $rows[$key]);
            }
        }

        // Held rows follow, unless they still wait for an earlier form or for the policy.
        $this->queued = [];
        foreach ($rows as $key => [$id, $subject]) {
            $isNext = isset($this->earlier[$key]) && !isset($this->queued[$subject]);
            if ($isNext && $this->passesProbes($key, (string) $id)) {
                $this->send($key, $rows[$key]);
            } elseif (!isset($this->done[$key])) {
                $this->queued[$subject] = true;
            }
        }

        return array_column(array_intersect_key($rows, $this->done), 0);
    }

    /** Records a row, or only its opt-outs if its consents have to wait. */
    private function send(string $key, array $row): void
    {
        [$id, $subject] = $row;
        $isUnknown = false;
        try {
            $form = StoredForms::decode($row);
            $choices = $form['choices'];
            $noes = array_filter($choices, fn (mixed $yes): bool => $yes === false);

            // Until an opt-out is marked as delivered, a crash repeats it, which can cancel a yes.
            $yesWaits = isset($this->queued[$subject]) || isset($this->optedOut[$subject]);
            if ($yesWaits && $choices !== $noes) {
                $this->queued[$subject] = true;
                $choices = $noes;
            }

            $this->consentd->recordForm(
                $subject, $choices, "forms/$id", $form['source'], $form['method'],
                $form['submitted_at'], $form['notice_version']);
        } catch (ConsentdError $error) {
            error_log("consentd: form $id: {$error->getMessage()}");
            $mustRetry = !$error instanceof FormError || $error->mustRetry;

            // A final UNCOVERED is about a placeholder id, which no change of the policy can fix.
            $isUnknown = $error->reason === 'UNKNOWN_PERMISSION'
                || $error->reason === 'UNCOVERED' && $mustRetry;
            if ($isUnknown || $mustRetry) {
                $this->queued[$subject] = true;
            }

            $isAcknowledged = $isUnknown || $error instanceof FormError && $error->optOutsRecorded;
            if ($mustRetry && !$isAcknowledged) {
                return;
            }
        }

        if (isset($this->queued[$subject])) {
            $this->held[$key] = $isUnknown ? $choices : [];
        } else {
            $this->done[$key] = true;
            if ($noes !== []) {
                $this->optedOut[$subject] = true;
            }
        }
    }

    /**
     * Returns whether the policy has all of a held row's permissions. It forgets the choices that
     * pass, so that later passes probe only the unknown one.
     */
    private function passesProbes(string $key, string $id): bool
    {
        foreach ($this->held[$key] as $permission => $yes) {
            $choice = "$permission=$yes";
            $this->probed[$choice] ??= $this->probe($id, (string) $permission, $yes);
            if (!$this->probed[$choice]) {
                return false;
            }
            unset($this->held[$key][$permission]);
        }
        return true;
    }

    private function probe(string $id, string $permission, bool $yes): bool
    {
        // A new method would break the classes that implement the interface, so they resend.
        if (!$this->consentd instanceof Consentd) {
            return true;
        }

        try {
            $this->consentd->probeChoice($permission, $yes);
            return true;
        } catch (ConsentdError $error) {
            error_log("consentd: forms with $permission stay queued, such as $id: "
                . $error->getMessage());
            return false;
        }
    }
}
