<?php

declare(strict_types=1);

namespace Consentd;

/** A check failed, or an event may not have been recorded. */
class ConsentdError extends \RuntimeException
{
    /** @internal the request was retried until its time or its attempts ran out */
    public bool $isOutage = false;

    /** @internal the server sent UNAVAILABLE without keep_connection */
    public bool $isUnavailable = false;

    /** @internal the sidecar's replicas lack writes that it has seen */
    public bool $isOtherCluster = false;

    /**
     * @internal what a failed write has recorded, as a form's response
     * @var array<string, mixed>
     */
    public array $outcome = [];

    /**
     * @param string $reason one of docs/errors.md, or empty if consentd gave none
     * @param int $code the gRPC code, or zero
     */
    public function __construct(
        string $message, public readonly string $reason = '', int $code = 0,
    ) {
        parent::__construct($reason === '' ? $message : "$reason: $message", $code);
    }

    /** @internal a retry may succeed: RESOURCE_EXHAUSTED, UNAVAILABLE */
    public function mayPass(): bool
    {
        return in_array($this->code, [8, 14], true);
    }
}
