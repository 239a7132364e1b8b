<?php

declare(strict_types=1);

namespace Consentd;

/**
 * The rules of an outbox, without its database. See docs/events.md.
 *
 * A row has its id, the person's id, the text from encode(), and the time in Unix milliseconds.
 *
 * @phpstan-type Row array{int, string, string, int}
 */
final class StoredForms
{
    private const DEFAULTS = [
        'source' => 'settings', 'method' => 'web_form', 'notice_version' => 0, 'token' => '',
    ];
    private const PERMISSION = '~^[a-z0-9_.-]{1,64}(/[a-z0-9_.-]{1,64})?$~D';
    private const MAX_BYTES = 256; // the server's limit for ids and sources

    /**
     * Returns the text to store in an outbox. A yes that an earlier form has under the same token
     * is left out, so that a resent form can't undo a later opt-out.
     *
     * @param string|int $subject
     * @param array<string, bool> $choices
     * @param iterable<Row> $earlier the person's stored forms, delivered or not
     * @param string $token identifies one rendering of the page
     * @throws ConsentdError if the form is invalid
     */
    public static function encode(
        mixed $subject, array $choices, iterable $earlier, int $noticeVersion = 0,
        string $token = '', string $source = 'settings', string $method = 'web_form',
    ): string {
        self::checkText('subject', Ids::subjectOf($subject), minBytes: 1);
        self::checkText('source', $source, minBytes: 1);
        self::checkText('token', $token, minBytes: 0);
        $choices = self::checkedChoices($choices);
        Form::checkMethodAndNotice($method, $noticeVersion);

        foreach ($earlier as $row) {
            try {
                $old = self::decode($row);
            } catch (ConsentdError) { // an unreadable row must not prevent an opt-out
                continue;
            }
            if ($token !== '' && $old['token'] === $token) {
                $choices = array_diff_assoc($choices, array_filter($old['choices']));
            }
        }

        return json_encode([
            'choices' => (object) $choices, 'source' => $source, 'method' => $method,
            'notice_version' => $noticeVersion, 'token' => $token,
        ], JSON_THROW_ON_ERROR);
    }

    /**
     * Returns the last choice for each permission.
     *
     * @param iterable<Row> $forms a person's undelivered forms, oldest first
     * @return array<string, bool>
     */
    public static function pendingChoices(iterable $forms): array
    {
        $choices = [];
        foreach ($forms as $row) {
            $choices = self::decode($row)['choices'] + $choices;
        }
        return $choices;
    }

    /**
     * Sends the forms, and logs failures. Run only one call at a time, and keep the client: it
     * remembers the stuck forms of its last call, and skips them while the policy lacks one of
     * their permissions.
     *
     * @param iterable<Row> $forms an outbox's undelivered forms, oldest first
     * @return list<int> the ids of the forms that are done. Mark them as delivered in this order,
     *     and call again with the rest.
     */
    public static function deliver(ExtendedClient $consentd, iterable $forms): array
    {
        static $heldByClient = new \WeakMap();

        $delivery = new Delivery($consentd, $heldByClient[$consentd] ?? []);
        $done = $delivery->run($forms);
        $heldByClient[$consentd] = $delivery->held;
        return $done;
    }

    /**
     * @internal
     * @return array<string, mixed>
     */
    public static function decode(array $row): array
    {
        [$id, , $text, $millis] = $row;
        $form = json_decode((string) $text, true);
        if (!is_array($form) || !is_numeric($millis) || $millis <= 0) {
            throw Form::invalid('stored form', $id, 'a text from encode(), with Unix milliseconds');
        }

        if (!is_array($form['choices'] ?? null)) { // from the example outbox of 0.7.0
            $form = ['choices' => $form];
        }
        $form['submitted_at'] = date_create_immutable(sprintf('@%.3F', $millis / 1000));
        return $form + self::DEFAULTS;
    }

    private static function checkText(string $name, string $text, int $minBytes): void
    {
        $fits = strlen($text) >= $minBytes && strlen($text) <= self::MAX_BYTES;
        if (!$fits || preg_match('//u', $text) !== 1) {
            throw new ConsentdError("invalid $name: must be $minBytes to " . self::MAX_BYTES
                . ' bytes of UTF-8', 'INVALID_ARGUMENT');
        }
    }

    /**
     * Returns valid choices. A no applies in any letter case, as at the server, and beats a yes.
     *
     * @return array<string, bool>
     */
    private static function checkedChoices(array $choices): array
    {
        $checked = [];
        foreach ($choices as $name => $choice) {
            $permission = $choice === false ? strtolower((string) $name) : $name;
            if (preg_match(self::PERMISSION, (string) $permission) !== 1) {
                throw Form::invalid(
                    'permission', $permission, 'a lowercase name, such as newsletter/email');
            }
            if (!is_bool($choice)) {
                throw Form::invalid("choice for $permission", $choice, 'true or false');
            }
            $checked[$permission] = $choice && ($checked[$permission] ?? true);
        }
        return $checked;
    }
}
